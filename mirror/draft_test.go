package mirror

import (
	"sync"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// The hosts of two drafts.
const draftHost, otherDraftHost = "id." + draft.ServerName, "other." + draft.ServerName

// newDraftRig is newRig with a registry that stands for the controller. Requests are for draftHost.
func newDraftRig(t *testing.T, memory int64) *rig {
	t.Helper()
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) {
		c.Reach = map[string]Upstream{draftHost: c.Upstreams[0], otherDraftHost: c.Upstreams[0]}
		c.Tracker, c.Upstreams, c.DraftMemory = tracker, nil, memory
	})
	r.nameDrafts(draftHost, otherDraftHost)
	r.query = "?ns=" + draftHost
	return r
}

// nameDrafts sends the mirror a desired set with these hosts.
func (r *rig) nameDrafts(hosts ...string) {
	r.t.Helper()
	r.mirror.cfg.Tracker.(fakeTracker).reply(r.t, wire.DesiredReply{Registries: map[string][]string{"": hosts}})
}

// TestDraftsPassThroughMemory: three files take turns in the memory for one. Only a mirror with less stores them.
func TestDraftsPassThroughMemory(t *testing.T) {
	const size = 5*mib + 123
	for name, tc := range map[string]struct {
		memory int64
		stored int
	}{"room for one": {size, 0}, "too little": {size - 1, 3}} {
		t.Run(name, func(t *testing.T) {
			r := newDraftRig(t, tc.memory)
			var group sync.WaitGroup
			for range 3 {
				d, blob := r.push(size)
				group.Go(func() {
					r.readAsNodes(d, blob, 0, len(blob))
					if !r.confirmed(d) {
						t.Error("the blob is not confirmed")
					}
					r.sentAtMost(d, len(blob))
				})
			}
			if group.Wait(); len(r.mirror.store.Blobs()) != tc.stored {
				t.Errorf("the disk has %+v", r.mirror.store.Blobs())
			}
		})
	}
}

// describe asks for the hashes of segment i of a file of draftHost, and compares them.
func (r *rig) describe(d digest.Digest, blob []byte, i int) {
	r.t.Helper()
	list, err := r.mirror.Segments(wait.Context(r.t), Repository{Upstream: draftHost, Name: repoName}, d, i)
	if err != nil {
		r.t.Fatal(err)
	}
	off, n := model.SegmentSpan(i, int64(len(blob)))
	var hasher model.PieceHasher
	hasher.Write(blob[off : off+n])
	if _, root := hasher.Sum(); list.Segments[0].Root != root {
		r.t.Errorf("segment %d has a wrong root", i)
	}
}

// readSegments reads the segments from first to end-1 as a node does: the hashes of each, and then its bytes.
func (r *rig) readSegments(d digest.Digest, blob []byte, first, end int) {
	r.t.Helper()
	for i := first; i < end; i++ {
		r.describe(d, blob, i)
		off, n := model.SegmentSpan(i, int64(len(blob)))
		r.readAsNodes(d, blob, int(off), int(off+n))
	}
}

// finishDraft reads the segments from `first` on, and asks for the confirmation.
func (r *rig) finishDraft(d digest.Digest, blob []byte, first int) {
	r.t.Helper()
	r.readSegments(d, blob, first, model.NumSegments(int64(len(blob))))
	if !r.confirmed(d) {
		r.t.Error("the blob is not confirmed")
	}
}

// occupyMemory opens a file of otherDraftHost, which keeps its window until the test ends.
func (r *rig) occupyMemory() {
	r.t.Helper()
	d, _ := r.push(17 * mib)
	b, err := r.mirror.Blob(wait.Context(r.t), Repository{Upstream: otherDraftHost, Name: repoName}, d)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(b.Close)
}

// TestDraftWaitsForNoOtherModel: a file arrives from one copy while another model keeps its window.
func TestDraftWaitsForNoOtherModel(t *testing.T) {
	for name, tc := range map[string]struct {
		memory int64
		stored int
	}{"two short windows": {16 * mib, 0}, "no memory is left": {8 * mib, 1}} {
		t.Run(name, func(t *testing.T) {
			r := newDraftRig(t, tc.memory)
			r.occupyMemory()
			d, blob := r.push(21*mib + 123)
			var node sync.WaitGroup
			incomplete := make(chan struct{}, 3) // more segments than a short window holds
			for i := range model.NumSegments(int64(len(blob))) {
				incomplete <- struct{}{}
				r.describe(d, blob, i)
				node.Go(func() {
					r.readSegments(d, blob, i, i+1)
					<-incomplete
				})
			}
			if node.Wait(); !r.confirmed(d) {
				t.Error("the blob is not confirmed")
			}
			if r.sentAtMost(d, len(blob)); len(r.mirror.store.Blobs()) != tc.stored {
				t.Errorf("the disk has %+v", r.mirror.store.Blobs())
			}
		})
	}
}
