package peer

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/internal/stuck"
	"github.com/shoal-project/shoal/peer/store"
	"github.com/shoal-project/shoal/swarm"
)

// otherDisk is advice for nodes whose large disk is not the one that the peer uses, as in many clouds.
const otherDisk = "if the node has a larger disk, set the Helm value peer.dir to a folder on it"

// noRoomError is a store.ErrNoSpace with advice for users.
type noRoomError struct {
	missing int64 // how many more bytes would let the node fetch the model at once
	removed bool  // the node has removed the model for lack of room
	// until is set if there is room for a removed model, and says until when it has to last.
	until        time.Time
	unusedImages int64 // the size of unused container images, if they take the missing room
}

// errGivenUp ends an attempt whose model has to make room for others.
var errGivenUp = noRoomError{removed: true}

// Error implements error.
func (e noRoomError) Error() string {
	const removed = "the disk of this node became too full, and the model was removed"
	free := "free " + sizeText(e.missing) + " more"
	switch {
	case e == errGivenUp:
		return removed + ": it comes back when there is room for all of it"
	case !e.until.IsZero():
		return fmt.Sprintf("%s more than once. It comes back if the room lasts until %s, or if a Pod waits for it. "+
			"To end this, find out what fills the disk from time to time, or %s; %s%s",
			removed, e.until.UTC().Format("Jan 2 15:04 UTC"), free, otherDisk, imagesAdvice(e.unusedImages))
	case e.removed:
		return fmt.Sprintf("%s. There is still no room for the model: %s, or choose other nodes; %s%s",
			removed, free, otherDisk, imagesAdvice(e.unusedImages))
	}
	return fmt.Sprintf("the disk of this node has no room for the model: %s, or choose other nodes; %s%s",
		free, otherDisk, imagesAdvice(e.unusedImages))
}

// imagesAdvice returns a sentence about unused container images of this size, or "" for 0.
func imagesAdvice(bytes int64) string {
	if bytes == 0 {
		return ""
	}
	return ". Container images that no Pod uses take about " + sizeText(bytes) + " of the disk, and only the " +
		"kubelet removes them: set its imageMaximumGCAge, or lower its imageGCHighThresholdPercent"
}

func sizeText(bytes int64) string { return units.BytesSize(float64(bytes)) }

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
	_, noCopy := errors.AsType[noCopyError](err)
	hasAdvice := noRoom || noCopy || registry.HasWrongBytes(err)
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
		refusal, _ := errors.AsType[noRoomError](err)
		if refusal.missing > 0 {
			free = sizeText(refusal.missing) + " more"
		}
		return fmt.Errorf("the disk of this node has no room for %s, even without the models that no Pod uses: free %s on it, or run the Pod on another node; %s%s",
			name, free, otherDisk, imagesAdvice(refusal.unusedImages))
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
