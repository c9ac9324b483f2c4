package csi

import (
	"strings"
	"testing"
)

func TestMountInStoredCacheBelongsToItsVolume(t *testing.T) {
	const target = "/kubelet/pods/uid/volumes/kubernetes.io~csi/v/mount"
	for _, below := range []string{"", "/models--o--m/snapshots/" + strings.Repeat("a", 40)} {
		if got := volumeOf(target + below); got != target {
			t.Errorf("%q belongs to %s", below, got)
		}
	}
}
