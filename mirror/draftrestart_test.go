package mirror

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// A file of draftSize has 11 segments.
const draftSize, draftSegment, draftWindow = 41*mib + 123, 4 * mib, 16 * mib

// restartKilled replaces the mirror with one that finds what a kill would leave now: the first one is not closed.
// `damage` may change the saved files of drafts.
func (r *rig) restartKilled(damage func(content []byte) []byte) {
	r.t.Helper()
	r.mirror.blobs.FlushDrafts()
	r.mirror.desiredWriter.Wait()
	cfg := r.mirror.cfg
	cfg.Dir, cfg.Tracker = r.t.TempDir(), make(fakeTracker)
	if err := os.CopyFS(cfg.Dir, os.DirFS(r.mirror.cfg.Dir)); err != nil {
		r.t.Fatal(err)
	}
	saved, _ := filepath.Glob(filepath.Join(cfg.Dir, "drafts", draftHost, "*"))
	for _, name := range saved {
		content, err := os.ReadFile(name)
		if err == nil && damage != nil {
			err = os.WriteFile(name, damage(content), 0o600)
		}
		if err != nil {
			r.t.Fatal(err)
		}
	}
	r.start(cfg)
}

// awaitSavedHash returns when the sha256 of d is saved up to the start of segment i.
func (r *rig) awaitSavedHash(d digest.Digest, i int) {
	r.t.Helper()
	const recordLength = 140
	wait.For(r.t, "the sha256 is saved", func() bool {
		info, err := os.Stat(filepath.Join(r.mirror.cfg.Dir, "drafts", draftHost, d.Encoded()+".sha256"))
		return err == nil && info.Size() >= int64(i+1)*recordLength
	})
}

// TestDraftContinuesAfterKill: the source sends nothing again that the node has.
func TestDraftContinuesAfterKill(t *testing.T) {
	for name, tc := range map[string]struct {
		had        int // segments
		isOccupied bool
	}{
		"early":                              {1, false},
		"in the middle":                      {5, false},
		"the window has reached the end":     {7, false},
		"another model has taken the memory": {5, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newDraftRig(t, 2*draftWindow)
			d, blob := r.push(draftSize)
			r.readSegments(d, blob, 0, tc.had)
			for i := range 3 { // the node is fetching three more segments
				r.describe(d, blob, tc.had+i)
			}
			r.awaitSavedHash(d, tc.had+3)
			if tc.isOccupied {
				r.mirror.cfg.DraftMemory = draftWindow / 2
			}
			if r.restartKilled(nil); tc.isOccupied {
				r.occupyMemory()
			}
			r.finishDraft(d, blob, tc.had)
			r.sentAtMost(d, len(blob)+draftWindow)
		})
	}
}

// TestPassedDraftAfterKill: a later node gets the hashes and the confirmation without a byte from the source. They go
// with the draft.
func TestPassedDraftAfterKill(t *testing.T) {
	r := newDraftRig(t, 2*draftWindow)
	d, blob := r.push(2*draftSegment + 123)
	r.finishDraft(d, blob, 0)
	r.restartKilled(nil)
	for i := range 3 {
		r.describe(d, blob, i)
	}
	if !r.confirmed(d) {
		t.Error("the blob is not confirmed")
	}
	r.sentAtMost(d, len(blob))

	folder := filepath.Join(r.mirror.cfg.Dir, "drafts", draftHost)
	r.nameDrafts(draftHost)
	if _, err := os.Stat(folder); err != nil {
		t.Errorf("while the draft is named: %v", err)
	}
	r.nameDrafts(otherDraftHost)
	if _, err := os.Stat(folder); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after the draft has ended: %v", err)
	}
}

// TestDamagedDraftProgress: damaged records cost only a new read.
func TestDamagedDraftProgress(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"empty":     func([]byte) []byte { return nil },
		"truncated": func(content []byte) []byte { return content[:len(content)/2+1] },
		"flipped bits": func(content []byte) []byte {
			for i := 50; i < len(content); i += 140 {
				content[i] ^= 1
			}
			return content
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newDraftRig(t, 2*draftWindow)
			d, blob := r.push(4 * draftSegment)
			r.readSegments(d, blob, 0, 1)
			r.awaitSavedHash(d, 1)
			r.restartKilled(damage)
			r.finishDraft(d, blob, 0)
		})
	}
}

// TestSavedHashProvesNothingForOtherHost: a host that lacks the start of a file gains nothing from another's records.
func TestSavedHashProvesNothingForOtherHost(t *testing.T) {
	r := newDraftRig(t, 2*draftWindow)
	d, blob := r.push(3 * draftSegment)
	r.finishDraft(d, blob, 0)
	r.restartKilled(nil)
	drafts := filepath.Join(r.mirror.cfg.Dir, "drafts")
	if err := os.Rename(filepath.Join(drafts, draftHost), filepath.Join(drafts, otherDraftHost)); err != nil {
		t.Fatal(err)
	}
	r.flipAt(0)
	if r.query = "?ns=" + otherDraftHost; r.confirmed(d) {
		t.Error("the blob is confirmed")
	}
}

// flipAt makes the source change a byte in ranges that begin at off.
func (r *rig) flipAt(off int) {
	r.setFault(func(req *http.Request) registryserver.Fault {
		return registryserver.Fault{Flip: strings.HasPrefix(req.Header.Get("Range"), fmt.Sprintf("bytes=%d-", off)), At: 100}
	})
}

// TestWrongDraftDropsProgress: wrong bytes from before a restart confirm nothing, and fail only one attempt.
func TestWrongDraftDropsProgress(t *testing.T) {
	r := newDraftRig(t, 2*draftWindow)
	d, blob := r.push(3 * draftSegment)
	r.flipAt(0)
	if _, err := r.mirror.Segments(wait.Context(t), Repository{Upstream: draftHost, Name: repoName}, d, 0); err != nil {
		t.Fatal(err)
	}
	r.awaitSavedHash(d, 1)
	r.setFault(nil)
	r.restartKilled(nil)
	_, err := r.mirror.blobs.ConfirmBlob(wait.Context(t), Repository{Upstream: draftHost, Name: repoName}, d, true)
	if !errors.Is(err, ErrWrongBytes) {
		t.Fatalf("the end of a wrong blob: %v", err)
	}
	r.restartKilled(nil)
	r.finishDraft(d, blob, 0)
}

// TestReportDropsSavedSegments: a node that reports wrong bytes gets new hashes, also if the file has no window now.
func TestReportDropsSavedSegments(t *testing.T) {
	r := newDraftRig(t, 2*draftWindow)
	d, blob := r.push(3 * draftSegment)
	r.finishDraft(d, blob, 0)
	r.restartKilled(nil)
	r.do(wait.Context(t), http.MethodHead, blobPath(d), pullapi.WrongBytesHeader, "1")
	if r.describe(d, blob, 0); r.upstream.Sent(d) == int64(len(blob)) {
		t.Error("the hashes were not computed again")
	}
}
