package nodereport

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/reach"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/swarm"
)

// This file turns the errors of a node into words for users: whose fault it is, and what to do
// next. It also has the errors that several parts of package peer share. It does no I/O.

// ErrDamaged is the error of a model during its repair. The model's report shows the text, followed by the cause.
var ErrDamaged = errors.New("files on the node's disk were damaged, and are being repaired")

// IsNodeFault reports whether err concerns only this node: its disk is full, broken or read-only.
func IsNodeFault(err error) bool {
	_, file := errors.AsType[*fs.PathError](err)
	_, link := errors.AsType[*os.LinkError](err)
	return file || link || slices.ContainsFunc([]error{store.ErrNoSpace, unix.ENOSPC, unix.EDQUOT, unix.EROFS, unix.EIO},
		func(fault error) bool { return errors.Is(err, fault) })
}

// ReasonForUser returns the text of err for the events of a Pod. If a mirror fails, the text says so. Otherwise its full
// disk would read like that of the node.
func ReasonForUser(err error) string {
	if why := CertificateDates(err, time.Now()); why != "" {
		return why
	}
	why := registry.Reason(err)
	if fromMirror := why != err.Error(); fromMirror && registry.StatusOf(err) >= http.StatusInternalServerError {
		return "the region's mirror cannot send it (this node is not the cause): " + why
	}
	return why
}

// CertificateDates says what to do if a mirror or registry has failed over the dates of a certificate, or returns "".
func CertificateDates(err error, now time.Time) string {
	if _, ofRegistry := errors.AsType[*registry.Error](err); !ofRegistry {
		return ""
	}
	return reach.ExplainDates(err, "the mirror or registry", now)
}

// reasonOf returns the reason of package stuck for an error of a model.
func reasonOf(err error) string {
	_, wrongPiece := errors.AsType[*swarm.RootError](err)
	_, wrongLayer := errors.AsType[*store.CorruptError](err)
	_, suspected := errors.AsType[*store.DamageError](err)
	_, ofRegistry := errors.AsType[*registry.Error](err)
	switch {
	case isUnsigned(err):
		return stuck.NotSigned
	case errors.Is(err, store.ErrNoSpace) || errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT):
		return stuck.NoRoom
	case wrongPiece || wrongLayer || registry.HasWrongBytes(err):
		return stuck.ImageDamaged
	case registry.Refused(err):
		return stuck.ImageRefused
	case ofRegistry:
		return stuck.Unreachable
	case suspected || errors.Is(err, ErrDamaged):
		return stuck.FilesDamaged
	case IsNodeFault(err):
		return stuck.DiskFails
	}
	return stuck.Other
}

func isUnsigned(err error) bool {
	_, refused := errors.AsType[*signature.Refusal](err)
	return refused
}

// WithReason returns an error of a model as the cluster's status shows it.
func WithReason(err error) error {
	_, noRoom := errors.AsType[NoRoomError](err)
	_, noCopy := errors.AsType[NoCopyError](err)
	hasAdvice := noRoom || noCopy || registry.HasWrongBytes(err) || isUnsigned(err) || CertificateDates(err, time.Now()) != ""
	return &stuck.Error{Reason: reasonOf(err), HasRemedy: hasAdvice, Err: errors.New(ReasonForUser(err))}
}

// ExplainToUser returns an error for the events of a Pod whose model cannot be fetched. It says what the user has to
// do. reference is the volume's image.
func ExplainToUser(v csi.Volume, reference string, err error) error {
	if isUnsigned(err) {
		return WithReason(err)
	}
	reason := reasonOf(err)
	hasAdvice := errors.Is(err, store.ErrNoSpace) || reason == stuck.ImageRefused || registry.HasWrongBytes(err) ||
		CertificateDates(err, time.Now()) != ""
	return &stuck.Error{Reason: reason, HasRemedy: hasAdvice, Err: describeRefusal(v, reference, err)}
}

func describeRefusal(v csi.Volume, reference string, err error) error {
	name := v.Model
	if v.Inline() {
		name = reference
	}
	if errors.Is(err, store.ErrNoSpace) {
		free := "space"
		refusal, _ := errors.AsType[NoRoomError](err)
		if refusal.Missing > 0 {
			free = sizeText(refusal.Missing) + " more"
		}
		return fmt.Errorf("the disk of this node has no room for %s, even without the models that no Pod uses: free %s on it, or run the Pod on another node; %s%s",
			name, free, OtherDisk, imagesAdvice(refusal.UnusedImages))
	}
	refused, ok := errors.AsType[*registry.Error](err)
	if !ok {
		return fmt.Errorf("%s cannot be fetched to this node: %w", name, err)
	}
	why := ReasonForUser(err)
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
		return fmt.Errorf("there is no image %s, or its login may not see it: check the reference (%s)", reference, why)
	}
	return fmt.Errorf("%s cannot be fetched to this node: %s", name, why)
}
