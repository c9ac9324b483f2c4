package fill

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/internal/background"
)

func TestChooseResumption(t *testing.T) {
	for name, tc := range map[string]struct {
		hashed, described  string // an x for each segment for which that is known
		start, undescribed int
	}{
		"nothing is saved":           {"x.......", "........", 0, 0},
		"both are level":             {"xxxx....", "xxx.....", 3, 3},
		"the window has read ahead":  {"xxxxxx..", "xxx.....", 3, 3},
		"the sha256 is behind":       {"xx......", "xxxx....", 1, 4},
		"nobody asks for segments":   {"xxxxxxx.", "x.......", 6, 6},
		"all segments are described": {"xxxxxxxx", "xxxxxxxx", 7, 8},
		"the best state is lost":     {"xxx.x...", "xxx.....", 2, 3},
		"all states are lost":        {"x.......", "xxxxx...", 0, 5},
	} {
		start, undescribed := chooseResumption(8,
			func(i int) bool { return tc.hashed[i] == 'x' }, func(i int) bool { return tc.described[i] == 'x' })
		if start != tc.start || undescribed != tc.undescribed {
			t.Errorf("%s: %d and %d, want %d and %d", name, start, undescribed, tc.start, tc.undescribed)
		}
	}
}

// TestWindowCatchesUp: if the saved sha256 is behind the node, the node does not wait for a timer.
func TestWindowCatchesUp(t *testing.T) {
	s := newScene(false)
	s.beginHash(100*testPiece, 112*testPiece)
	s.hashed = s.base
	if took := s.readAll(t, 111, 200, 0); took > 0 {
		t.Errorf("the node waited for %v", took)
	}
}

// newTestRecords returns records that are written only by flush, and the place of one.
func newTestRecords(t *testing.T) (*records, record) {
	s := &records{dir: t.TempDir(), log: slog.New(slog.DiscardHandler), runner: background.NewRunner(), ignored: map[recordFile]bool{}}
	return s, record{recordFile{store.Key{Digest: digest.FromString("x"), Scope: "host"}, "kind"}, 100, 1, 1}
}

// TestRecordsNeverWaitForDisk: while the disk hangs, records are dropped.
func TestRecordsNeverWaitForDisk(t *testing.T) {
	s, r := newTestRecords(t)
	s.changing.Lock()
	for r.i = range maxUnwritten + 1 {
		s.save(r, []byte("a"))
	}
	s.changing.Unlock()
	if len(s.unwritten) != maxUnwritten {
		t.Errorf("%d records wait", len(s.unwritten))
	}
}

func TestRemovedRecordsStayAway(t *testing.T) {
	s, r := newTestRecords(t)
	s.save(r, []byte("a"))
	s.remove(r.recordFile)
	if s.flush(); s.read(r) != nil {
		t.Error("an earlier write has brought the record back")
	}
	name := s.path(r.recordFile)
	if err := os.MkdirAll(filepath.Join(name, "in the way"), 0o700); err != nil {
		t.Fatal(err)
	}
	if s.remove(r.recordFile); s.exists(r.recordFile) {
		t.Error("a file that cannot be removed is still used")
	}
}
