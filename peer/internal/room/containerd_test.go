package room

import (
	"errors"
	"testing"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/containerd/snapshots"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestImageVolumeRoom in test/e2e has a real containerd, and a disk that fills.
func TestReserveCopy(t *testing.T) {
	const huge = 1 << 55
	own, other := t.TempDir(), "/dev" // another file system
	if isSameDisk(own, other) {
		t.Fatalf("%s is in the file system of %s", other, own)
	}
	for name, c := range map[string]struct {
		need        snapshots.Need
		keepOnOther int64
		want        *nodereport.NoCopyError // without missing
	}{
		"it fits": {need: snapshots.Need{Unpacked: 9, Blob: 5, SnapshotFolder: own, ContentFolder: own}},
		"one disk takes snapshots and blob": {
			need: snapshots.Need{Unpacked: huge, Blob: 5, SnapshotFolder: own, ContentFolder: own},
			want: &nodereport.NoCopyError{Folder: own, Needed: huge + 5},
		},
		"the disk of the blob is too small": {
			need: snapshots.Need{Unpacked: 9, Blob: huge, SnapshotFolder: own, ContentFolder: other},
			want: &nodereport.NoCopyError{Folder: other, Needed: huge},
		},
		"the other disk keeps its reserve": {
			need: snapshots.Need{Unpacked: 9, Blob: 5, SnapshotFolder: other, ContentFolder: own}, keepOnOther: huge,
			want: &nodereport.NoCopyError{Folder: other, Needed: 9},
		},
		"the peer sees no folder": {need: snapshots.Need{Unpacked: huge}, want: &nodereport.NoCopyError{Needed: huge}},
	} {
		t.Run(name, func(t *testing.T) {
			keepFree := func(string) (int64, error) { return c.keepOnOther, nil }
			full := peertest.OpenStore(t, t.TempDir(), 1) // the quota is not for containerd's files
			defer full.Close()
			m := NewManager(Config{Store: full, KeepFree: keepFree})
			err := m.reserveCopy(t.Context(), c.need)
			if c.want == nil {
				if err != nil {
					t.Error(err)
				}
				return
			}
			got, _ := errors.AsType[nodereport.NoCopyError](err)
			if got.Folder != c.want.Folder || got.Needed != c.want.Needed || got.Missing < huge/2 {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}

// TestMissingForImage: the quota counts for the store's copy, and not for containerd's.
func TestMissingForImage(t *testing.T) {
	s := peertest.OpenStore(t, t.TempDir(), 100)
	defer s.Close()
	m := NewManager(Config{Store: s})
	for _, c := range []struct {
		stored, pulled int64
		fits           bool
	}{{100, 1000, true}, {101, 0, false}, {1, 1 << 55, false}} {
		missing, err := m.MissingForImage("", []store.Spec{{Size: c.stored}}, c.pulled)
		if err != nil || c.fits != (missing <= 0) {
			t.Errorf("%+v: %d bytes are missing, %v", c, missing, err)
		}
	}
}
