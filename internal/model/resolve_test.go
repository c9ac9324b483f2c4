package model

import "testing"

func TestIsForeignLayer(t *testing.T) {
	for mediaType, want := range map[string]bool{
		"application/vnd.docker.image.rootfs.foreign.diff.tar.gzip":    true,
		"application/vnd.oci.image.layer.nondistributable.v1.tar+gzip": true,
		"application/vnd.docker.image.rootfs.diff.tar.gzip":            false,
		"application/vnd.oci.image.layer.v1.tar+gzip":                  false,
	} {
		if got := IsForeignLayer(mediaType); got != want {
			t.Errorf("%s: %v, want %v", mediaType, got, want)
		}
	}
}
