package transfer

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/swarm"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestBatches announces three complete blobs twice. The tracker gives each a peer that is named after the blob.
func TestBatches(t *testing.T) {
	for name, c := range map[string]struct {
		isFull  bool
		refuses int64 // the size of a blob that is refused in a batch
		singles int32
	}{
		"all in a batch":       {singles: 3},
		"one is refused":       {refuses: 2, singles: 4},
		"the batch is refused": {isFull: true, singles: 6},
	} {
		t.Run(name, func(t *testing.T) {
			const interval = 5 * time.Second
			replyFor := func(key string) *wire.AnnounceReply {
				return &wire.AnnounceReply{IntervalMS: interval.Milliseconds(), Peers: []wire.Peer{{Node: key}}}
			}
			var singles atomic.Int32
			var mu sync.Mutex
			var listed []wire.CompleteBlob // the sessions only append
			tracker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if key, single := strings.CutSuffix(strings.TrimPrefix(r.URL.Path, wire.SwarmsPath+"/"), "/announce"); single {
					singles.Add(1)
					_ = json.NewEncoder(w).Encode(replyFor(key))
					return
				}
				var batch struct {
					Blobs []struct{ Add []wire.CompleteBlob }
				}
				if c.isFull || json.NewDecoder(r.Body).Decode(&batch) != nil {
					http.Error(w, "too many blobs", http.StatusServiceUnavailable)
					return
				}
				mu.Lock()
				defer mu.Unlock()
				for _, edit := range batch.Blobs {
					listed = append(listed, edit.Add...)
				}
				others := map[int]*wire.AnnounceReply{}
				for i, blob := range listed {
					others[i] = replyFor(blob.Key)
					if blob.Size == c.refuses {
						others[i] = nil
					}
				}
				_ = json.NewEncoder(w).Encode(map[string]any{"usual": wire.AnnounceReply{Epoch: "e"}, "others": others})
			}))
			defer tracker.Close()
			to, err := client.New(client.Config{URL: tracker.URL})
			if err != nil {
				t.Fatal(err)
			}
			defer to.Close()
			shared := newAnnouncing(t, func(c *Config) { c.Tracker = to }).batcher
			var sessions sync.WaitGroup
			for i := range byte(3) {
				a := newAnnouncer(shared, wire.Key{Digest: digest.FromBytes([]byte{i}), Root: model.Hash{1}}, int64(i)+1)
				sessions.Go(func() {
					for range 2 {
						got, err := a.Announce(wait.Context(t), swarm.Report{Complete: true})
						if err != nil || got.Share || len(got.Peers) != 1 || got.Peers[0].Node != a.key.String() || got.Interval > interval {
							t.Errorf("blob %d: %+v, %v", i, got, err)
						}
					}
				})
			}
			sessions.Wait()
			if got := singles.Load(); got != c.singles {
				t.Errorf("%d separate announces, want %d", got, c.singles)
			}
		})
	}
}
