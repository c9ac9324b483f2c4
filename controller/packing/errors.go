package packing

import (
	"errors"
	"fmt"
	"strings"

	"github.com/docker/go-units"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// SizeError means that a source is larger than spec.maxBytes allows.
type SizeError struct {
	Bytes int64 `json:"bytes"`
	Limit int64 `json:"limit"`
}

// Error implements error.
func (e *SizeError) Error() string {
	return fmt.Sprintf("the source has %s, and spec.maxBytes is %d: raise it to %d, or choose fewer files",
		units.BytesSize(float64(e.Bytes)), e.Limit, e.Bytes)
}

// RemedyNeeds answers problem.NeedsOf.
func (*SizeError) RemedyNeeds() problem.Needs { return problem.Models }

// RegistryAtFault reports whether a packing failed because of its registry, so that another registry may work.
func RegistryAtFault(err error) bool {
	if _, ok := errors.AsType[*sources.Error](err); ok || err == nil {
		return false
	}
	_, isRegistry := errors.AsType[*registry.Error](err)
	_, isSecret := errors.AsType[*registries.SecretError](err)
	return isRegistry || isSecret
}

// passing is an error that knows the answer of MayPass.
type passing interface {
	error
	MayPass() bool
}

// MayPass reports whether a packing or copy has failed because a server did not answer, failed, or limited the rate. It
// is false for refusals, such as a wrong login or a missing revision.
func MayPass(err error) bool {
	if known, ok := errors.AsType[passing](err); ok {
		return known.MayPass()
	}
	class := registry.Classify(err)
	return class == registry.Temporary || class == registry.Throttled
}

// reportedOutage marks the error of a Job for which MayPass was true.
type reportedOutage struct{ error }

// MayPass implements passing.
func (reportedOutage) MayPass() bool { return true }

// Unwrap returns the marked error.
func (e reportedOutage) Unwrap() error { return e.error }

// reportedRefusal marks the error of a Job for which sources.LoginMayHelp was true.
type reportedRefusal struct{ error }

// LoginMayHelp answers sources.LoginMayHelp.
func (reportedRefusal) LoginMayHelp() bool { return true }

// Unwrap returns the marked error.
func (e reportedRefusal) Unwrap() error { return e.error }

// IsWrongAtSource reports whether a file did not have the checksum that its source lists.
func IsWrongAtSource(err error) bool {
	_, isWrong := errors.AsType[*publish.ChecksumError](err)
	_, isReported := errors.AsType[reportedWrongFile](err)
	return isWrong || isReported
}

// reportedWrongFile marks the error of a Job for which IsWrongAtSource was true.
type reportedWrongFile struct{ error }

// SourceLacksImage reports whether a packing failed because its source, an image, is missing or has
// lost a part. Lost metadata is computed again, which can give another digest.
func SourceLacksImage(err error) bool {
	_, otherDigest := errors.AsType[*publish.DigestError](err)
	return otherDigest || errors.Is(err, errdef.ErrNotFound)
}

// reportedError is the serialized form in which a Job sends an error to the hub. The err method converts it back.
type reportedError struct {
	Class        errorClass `json:"class"`
	Message      string     `json:"message"`
	Size         *SizeError `json:"size,omitempty"`
	MayPass      bool       `json:"mayPass,omitempty"`
	LoginMayHelp bool       `json:"loginMayHelp,omitempty"`
	// Reason and Needs are those of package problem.
	Reason string        `json:"reason,omitempty"`
	Needs  problem.Needs `json:"needs,omitempty"`
}

// errorClass is the cause of an error. The hub's plan and status depend on it.
type errorClass string

const (
	classSource         errorClass = "source"
	classWrongFile      errorClass = "wrong-file"
	classSourceSecret   errorClass = "source-secret"
	classRegistry       errorClass = "registry"
	classRegistrySecret errorClass = "registry-secret"
	classDamaged        errorClass = "damaged"
	classOther          errorClass = "other"
)

// maxErrorBytes is the maximum length of a reported message.
const maxErrorBytes = 16 << 10

func reportError(err error) *reportedError {
	message := err.Error()
	r := &reportedError{Class: classOther, Message: strings.ToValidUTF8(message[:min(len(message), maxErrorBytes)], "")}
	r.MayPass, r.LoginMayHelp = MayPass(err), sources.LoginMayHelp(err)
	r.Needs = problem.NeedsOf(err)
	if builtin.IsFull(err) {
		r.Reason = builtin.ReasonFull
	}
	r.Size, _ = errors.AsType[*SizeError](err)
	_, isSource := errors.AsType[*sources.Error](err)
	_, isSecret := errors.AsType[*registries.SecretError](err)
	_, isRegistry := errors.AsType[*registry.Error](err)
	switch {
	case errors.Is(err, registry.ErrDamaged):
		r.Class = classDamaged
	case IsWrongAtSource(err):
		r.Class = classWrongFile
	case isSource && isSecret:
		r.Class = classSourceSecret
	case isSource:
		r.Class = classSource
	case isSecret:
		r.Class = classRegistrySecret
	case isRegistry:
		r.Class = classRegistry
	}
	return r
}

// err returns an error with the same message and the same types as the original, as far as the hub checks them.
func (r *reportedError) err() error {
	if r.Size != nil {
		return r.Size
	}
	var err error = &problem.Problem{Reason: r.Reason, Err: errors.New(r.Message), Needs: r.Needs}
	if r.MayPass {
		err = reportedOutage{err}
	}
	if r.LoginMayHelp {
		err = reportedRefusal{err}
	}
	switch r.Class {
	case classSource:
		return &sources.Error{Err: err}
	case classWrongFile:
		return &sources.Error{Err: reportedWrongFile{err}}
	case classSourceSecret:
		return &sources.Error{Err: &registries.SecretError{Err: err}}
	case classRegistrySecret:
		return &registries.SecretError{Err: err}
	case classDamaged:
		return &reportedRegistryError{r.Message, &registry.Error{Err: registry.ErrDamaged}}
	case classRegistry:
		return &reportedRegistryError{r.Message, &registry.Error{Err: err}}
	}
	return err
}

// reportedRegistryError is a *registry.Error with the message that the Job reported. The Error method of a new
// *registry.Error would add the registry's name a second time.
type reportedRegistryError struct {
	message string
	err     *registry.Error
}

// Error implements error.
func (e *reportedRegistryError) Error() string { return e.message }

// Unwrap returns the *registry.Error.
func (e *reportedRegistryError) Unwrap() error { return e.err }
