package registry

import (
	"slices"

	"oras.land/oras-go/v2/registry/remote/errcode"
)

// HasWrongBytes reports whether err, or one of several joined errors, is a mirror's answer that its registry sends other
// bytes than a digest names.
func HasWrongBytes(err error) bool {
	return slices.ContainsFunc(registryErrors(err), func(e *Error) bool {
		return e.mirror && hasCode(e, errcode.ErrorCodeDigestInvalid)
	})
}
