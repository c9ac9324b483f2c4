package peer

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"slices"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/internal/stuck"
	"github.com/shoal-project/shoal/peer/store"
	"github.com/shoal-project/shoal/swarm"
)

// otherDisk is advice for nodes whose large disk is not the one that the peer uses, as in many clouds.
const otherDisk = "if the node has a larger disk, set the Helm value peer.dir to a folder on it"

// noRoomError is a store.ErrNoSpace with advice for users. Its value is how many bytes are missing.
type noRoomError int64

// errGivenUp ends an attempt whose model has to make room for others.
const errGivenUp = noRoomError(0)

// Error implements error.
func (e noRoomError) Error() string {
	if e == errGivenUp {
		return "the disk of this node became too full, and the model was removed: it comes back when there is room for all of it"
	}
	return fmt.Sprintf("the disk of this node has no room for the model: free %s more, or choose other nodes; %s",
		units.BytesSize(float64(e)), otherDisk)
}

// Is makes errors.Is report that this is a store.ErrNoSpace.
func (e noRoomError) Is(target error) bool { return target == store.ErrNoSpace }

// isNodeFault reports whether err concerns only this node: its disk is full, broken or read-only.
func isNodeFault(err error) bool {
	_, file := errors.AsType[*fs.PathError](err)
	_, link := errors.AsType[*os.LinkError](err)
	return file || link || slices.ContainsFunc([]error{store.ErrNoSpace, unix.ENOSPC, unix.EDQUOT, unix.EROFS, unix.EIO},
		func(fault error) bool { return errors.Is(err, fault) })
}

// reasonForUser returns the text of err for the events of a Pod. If a mirror fails, the text says so. Otherwise its full
// disk would read like that of the node.
func reasonForUser(err error) string {
	why := registry.Reason(err)
	if fromMirror := why != err.Error(); fromMirror && registry.StatusOf(err) >= http.StatusInternalServerError {
		return "the region's mirror cannot send it (this node is not the cause): " + why
	}
	return why
}

// reasonOf returns the reason of package stuck for an error of a task.
func reasonOf(err error) string {
	_, wrongPiece := errors.AsType[*swarm.RootError](err)
	_, wrongLayer := errors.AsType[*store.CorruptError](err)
	_, suspected := errors.AsType[*store.DamageError](err)
	_, ofRegistry := errors.AsType[*registry.Error](err)
	switch {
	case errors.Is(err, store.ErrNoSpace) || errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT):
		return stuck.NoRoom
	case wrongPiece || wrongLayer || registry.HasWrongBytes(err):
		return stuck.ImageDamaged
	case registry.Refused(err):
		return stuck.ImageRefused
	case ofRegistry:
		return stuck.Unreachable
	case suspected || errors.Is(err, errDamaged):
		return stuck.FilesDamaged
	case isNodeFault(err):
		return stuck.DiskFails
	}
	return stuck.Other
}

// withReason returns an error of a task as the cluster's status shows it.
func withReason(err error) error {
	_, noRoom := errors.AsType[noRoomError](err)
	hasAdvice := noRoom || registry.HasWrongBytes(err)
	return &stuck.Error{Reason: reasonOf(err), HasRemedy: hasAdvice, Err: errors.New(reasonForUser(err))}
}

// explainToUser returns an error for the events of a Pod whose model cannot be fetched. It says what the user has to
// do.
func explainToUser(v *volume, err error) error {
	reason := reasonOf(err)
	hasAdvice := errors.Is(err, store.ErrNoSpace) || reason == stuck.ImageRefused || registry.HasWrongBytes(err)
	return &stuck.Error{Reason: reason, HasRemedy: hasAdvice, Err: describeRefusal(v, err)}
}

func describeRefusal(v *volume, err error) error {
	name := v.Model
	if v.Inline() {
		name = v.reference
	}
	if errors.Is(err, store.ErrNoSpace) {
		free := "space"
		if missing, ok := errors.AsType[noRoomError](err); ok && missing > 0 {
			free = units.BytesSize(float64(missing)) + " more"
		}
		return fmt.Errorf("the disk of this node has no room for %s, even without the models that no Pod uses: free %s on it, or run the Pod on another node; %s", name, free, otherDisk)
	}
	refused, ok := errors.AsType[*registry.Error](err)
	if !ok {
		return fmt.Errorf("%s cannot be fetched to this node: %w", name, err)
	}
	why := reasonForUser(err)
	switch denied := refused.Status == http.StatusUnauthorized || refused.Status == http.StatusForbidden; {
	case denied && v.Inline() && v.Username == "":
		return fmt.Errorf("the registry does not give %s to everyone: name a Secret with a login for it in the volume's nodePublishSecretRef", name)
	case denied && v.Inline():
		return fmt.Errorf("the registry does not give %s to the user of the Secret in nodePublishSecretRef: correct the Secret, or ask for the right to pull", name)
	case denied:
		return fmt.Errorf("the registry does not give the image of %s to this cluster: set a pullSecret for the registry in the ModelDistribution, or correct it (%s)", name, why)
	case refused.Unserved():
		return fmt.Errorf("%s is in a registry that this region's mirror does not serve: apply a ModelDistribution with an image of this registry, or have it configured in mirror.upstreams", name)
	case refused.Status == http.StatusNotFound:
		return fmt.Errorf("there is no image %s, or its login may not see it: check the reference (%s)", v.reference, why)
	}
	return fmt.Errorf("%s cannot be fetched to this node: %s", name, why)
}
