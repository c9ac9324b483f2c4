package builtin

import (
	"crypto/sha256"
	"fmt"
	"regexp"
)

// RecordTag returns the tag of something that the hub keeps beside a version (ADR 42). It looks like
// the tag of a signature, so that tools do not take it for a version. But it has no subject: the
// registry keeps it until the hub deletes it, and no login may write it.
func RecordTag(name string) string {
	return fmt.Sprintf("sha256-%x.record", sha256.Sum256([]byte(name)))
}

var recordTag = regexp.MustCompile(`^sha256-[0-9a-f]{64}\.record$`)

// IsRecordTag reports whether a tag has the form of RecordTag.
func IsRecordTag(tag string) bool { return recordTag.MatchString(tag) }
