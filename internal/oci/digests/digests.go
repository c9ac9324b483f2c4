// Package digests checks digests that come from outside. Shoal uses only sha256, in the form sha256:<64 hex digits>.
package digests

import (
	"fmt"

	"github.com/opencontainers/go-digest"
)

// Check returns an error if d is not a sha256 digest.
func Check(d digest.Digest) error {
	if !IsSHA256(d) {
		return fmt.Errorf("%.100q is not a sha256 digest", d.String())
	}
	return nil
}

// IsSHA256 reports whether d is a sha256 digest.
func IsSHA256(d digest.Digest) bool { return d.Validate() == nil && d.Algorithm() == digest.SHA256 }
