package nodereport

import (
	"cmp"
	"errors"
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
	"github.com/shoal-project/shoal/internal/text/problem"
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
	why, fromMirror := registry.MirrorReason(err)
	if !fromMirror {
		return err.Error()
	}
	if registry.StatusOf(err) >= http.StatusInternalServerError {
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

// needsOf returns the rights for the remedy that ReasonForUser has for err, or 0 if it has none.
func needsOf(err error) problem.Needs {
	_, noRoom := errors.AsType[NoRoomError](err)
	_, noCopy := errors.AsType[NoCopyError](err)
	switch {
	case CertificateDates(err, time.Now()) != "":
		return problem.Nodes
	case isUnsigned(err):
		return problem.Models
	case noRoom:
		return problem.Helm | problem.Nodes
	case noCopy:
		return problem.Helm | problem.Nodes | problem.Models
	case registry.HasWrongBytes(err):
		return problem.Registry
	}
	if known, ok := errors.AsType[*problem.Problem](err); ok {
		return known.Needs
	}
	return 0
}

// WithReason returns an error of a model as the cluster's status shows it.
func WithReason(err error) error {
	return &problem.Problem{Reason: reasonOf(err), Err: errors.New(ReasonForUser(err)), Needs: needsOf(err)}
}

// ExplainToUser returns an error for the events of a Pod whose model cannot be fetched. It says what the user has to
// do. reference is the volume's image.
func ExplainToUser(v csi.Volume, reference string, err error) error {
	if isUnsigned(err) {
		return WithReason(err)
	}
	p := describeRefusal(v, reference, err)
	p.Reason, p.Needs = reasonOf(err), cmp.Or(p.Needs, needsOf(err))
	return p
}

func describeRefusal(v csi.Volume, reference string, err error) *problem.Problem {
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
		return problem.New("the disk of this node has no room for %s, even without the models that "+
			"no Pod uses", name).Advise(problem.Helm|problem.Nodes,
			"free %s on it, or run the Pod on another node; %s%s",
			free, OtherDisk, imagesAdvice(refusal.UnusedImages))
	}
	refused, ok := errors.AsType[*registry.Error](err)
	if !ok {
		return problem.New("%s cannot be fetched to this node: %w", name, err)
	}
	why := ReasonForUser(err)
	switch denied := refused.Status == http.StatusUnauthorized || refused.Status == http.StatusForbidden; {
	case denied && v.Inline() && v.Username == "":
		return problem.New("the registry does not give %s to everyone", name).Advise(problem.Tenant,
			"name a Secret with a login for it in the volume's nodePublishSecretRef")
	case denied && v.Inline():
		return problem.New("the registry does not give %s to the user of the Secret in "+
			"nodePublishSecretRef", name).Advise(problem.Tenant,
			"correct the Secret, or ask for the right to pull")
	case denied:
		return problem.New("the registry does not give the image of %s to this cluster", name).Advise(
			problem.Models,
			"set a pullSecret for the registry in the ModelDistribution, or correct it (%s)", why)
	case refused.Unserved():
		return problem.New("%s is in a registry that this region's mirror does not serve", name).Advise(
			problem.Helm|problem.Models, "apply a ModelDistribution with an image of this registry, "+
				"or have it configured in mirror.upstreams")
	case refused.Status == http.StatusNotFound:
		return problem.New("there is no image %s, or its login may not see it", reference).
			Advise(problem.Tenant, "check the reference (%s)", why)
	}
	return problem.New("%s cannot be fetched to this node: %s", name, why)
}
