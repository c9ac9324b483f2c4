// Package ocilayout reads and writes OCI image layouts (image-spec, "OCI Image Layout Specification"), as a folder or as
// a tar archive. shoal copy uses it to carry images to networks that no registry reaches.
//
// A layout is read as a registry in this process, so that the code that copies between registries verifies it. A written
// layout names an image only after all of its blobs are verified and on the disk.
package ocilayout

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/opencontainers/go-digest"
)

// Location names a layout, and perhaps an image in it.
type Location struct {
	Path    string
	Archive bool
	// Reference is a name, a digest, or empty.
	Reference string
}

// registryPort matches what follows "oci:" in a reference to a registry whose host is named oci.
var registryPort = regexp.MustCompile(`^[0-9]+/`)

// digestStart tells a digest from an @ in a path.
var digestStart = regexp.MustCompile(`^@sha[0-9]+:`)

// Parse reads oci:FOLDER and oci-archive:FILE, each with an optional :NAME or @DIGEST. As in skopeo, the path ends at its
// first colon. It returns nil if text does not name a layout.
func Parse(text string) (*Location, error) {
	kind, rest, hasKind := strings.Cut(text, ":")
	isRegistry := registryPort.MatchString(rest) || kind == "oci" && strings.HasPrefix(rest, "//")
	if !hasKind || kind != "oci" && kind != "oci-archive" || isRegistry {
		return nil, nil
	}
	l := &Location{Archive: kind == "oci-archive"}
	drive := filepath.VolumeName(rest) // on Windows
	rest = rest[len(drive):]
	if at := strings.LastIndex(rest, "@"); at >= 0 && digestStart.MatchString(rest[at:]) {
		d, err := digest.Parse(rest[at+1:])
		if err != nil {
			return nil, fmt.Errorf("%s: %w: a digest is sha256: and 64 hexadecimal digits", text, err)
		}
		l.Path, _, _ = strings.Cut(rest[:at], ":")
		l.Reference = d.String()
	} else {
		l.Path, l.Reference, _ = strings.Cut(rest, ":")
	}
	if l.Path = drive + l.Path; l.Path == "" {
		return nil, fmt.Errorf("%s has no path: write oci:FOLDER or oci-archive:FILE", text)
	}
	return l, nil
}

// String returns the location without its reference, as users write it.
func (l Location) String() string {
	if l.Archive {
		return "oci-archive:" + l.Path
	}
	return "oci:" + l.Path
}
