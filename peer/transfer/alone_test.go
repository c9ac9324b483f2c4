package transfer

import (
	"bytes"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

// aloneMirror has a blob of one segment.
type aloneMirror struct {
	earlier bool // it does not know pullapi.AloneParameter
	wrong   bool // its first answer with bytes has a wrong one
	stalls  bool // that answer stalls after two pieces
	// arrived is closed when the mirror has the whole segment, and can describe it. nil means from the start.
	arrived chan struct{}

	content          []byte
	second           chan struct{} // closed when a second node wants the blob
	reads, described atomic.Int32
	starts           atomic.Int32 // reads from byte 0
}

func (m *aloneMirror) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	switch question := req.URL.Query().Get(pullapi.AloneParameter); {
	case !strings.Contains(req.URL.Path, "/_shoal/segments/"):
		m.serveBytes(w, req)
	case question == "" || m.earlier:
		if m.arrived != nil {
			select {
			case <-m.arrived:
			case <-req.Context().Done():
				return
			}
		}
		m.described.Add(1)
		var hasher model.PieceHasher
		_, _ = hasher.Write(m.content)
		hashes, root := hasher.Sum()
		_ = json.NewEncoder(w).Encode(model.SegmentList{Size: minSwarmSize, Segments: []model.Segment{{Root: root, Hashes: hashes}}})
	case question == pullapi.AloneAsk:
		_ = json.NewEncoder(w).Encode(pullapi.AloneAnswer{Alone: true})
	default:
		select {
		case <-m.second:
			_ = json.NewEncoder(w).Encode(pullapi.AloneAnswer{})
		case <-req.Context().Done():
		}
	}
}

func (m *aloneMirror) serveBytes(w http.ResponseWriter, req *http.Request) {
	content, first := bytes.Clone(m.content), m.reads.Add(1) == 1
	if asked := req.Header.Get("Range"); req.Method == http.MethodGet && (asked == "" || strings.HasPrefix(asked, "bytes=0-")) {
		m.starts.Add(1)
	}
	if first && m.wrong {
		content[100] ^= 1
	}
	answer := httptest.NewRecorder()
	http.ServeContent(answer, req, "", time.Time{}, bytes.NewReader(content))
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	if first && m.stalls {
		_, _ = w.Write(answer.Body.Next(2 * model.HashLayerPiece))
		<-req.Context().Done()
		return
	}
	_, _ = answer.Body.WriteTo(w)
}

// open starts the mirror, and lets a new node request its blob.
func (m *aloneMirror) open(t *testing.T, r Request) (*Layer, *swarmCounter) {
	t.Helper()
	m.content, m.second = make([]byte, minSwarmSize), make(chan struct{})
	storetest.Fill(m.content, 1)
	web := httptest.NewServer(m)
	t.Cleanup(web.Close)
	joins := &swarmCounter{}
	n := newNode(peertest.NewRegion(t), func(c *Config) {
		c.Registries, c.Finder = &Registries{Mirrors: []string{web.Listener.Addr().String()}}, joins
	})
	r.Spec = RawBlob(digest.FromBytes(m.content), minSwarmSize)
	layer := n.mustOpen(t, r)
	t.Cleanup(layer.Close)
	return layer, joins
}

func TestFetchAlone(t *testing.T) {
	for name, tc := range map[string]struct {
		mirror            *aloneMirror
		described, copies int32
	}{
		"alone to the end":         {&aloneMirror{}, 0, 1},
		"an earlier mirror":        {&aloneMirror{earlier: true}, 2, 1},
		"a second node":            {&aloneMirror{stalls: true}, 1, 1},
		"a wrong byte":             {&aloneMirror{wrong: true}, 1, 2},
		"a wrong byte, and a node": {&aloneMirror{wrong: true, stalls: true}, 2, 2},
	} {
		t.Run(name, func(t *testing.T) {
			m := tc.mirror
			layer, joins := m.open(t, Request{Reference: "registry.example.com/a:b", Streamed: true})
			if m.stalls {
				if err := layer.WaitAt(wait.Context(t), 0); err != nil {
					t.Fatal(err)
				}
				close(m.second)
			}
			mustWait(t, layer)
			if m.described.Load() != tc.described || m.starts.Load() != tc.copies || layer.Damages() != int(tc.copies)-1 {
				t.Errorf("%d descriptions, %d copies, %d damages", m.described.Load(), m.starts.Load(), layer.Damages())
			}
			if got := joins.changes.Load(); got != 1 {
				t.Errorf("the node has joined or left a swarm %d times: it should offer the right copy, and no other", got)
			}
		})
	}
}

// TestLeadDraft: the node has bytes of a segment before the mirror can describe it, and offers only the right ones.
func TestLeadDraft(t *testing.T) {
	for name, tc := range map[string]struct {
		mirror *aloneMirror
		copies int32
	}{
		"alone to the end": {&aloneMirror{}, 1},
		"a second node":    {&aloneMirror{stalls: true}, 1},
		"a wrong byte":     {&aloneMirror{wrong: true}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			m := tc.mirror
			m.arrived = make(chan struct{})
			layer, joins := m.open(t, Request{Reference: peertest.DraftHost + "/files:a"})
			if err := layer.WaitAt(wait.Context(t), 0); err != nil {
				t.Fatal(err)
			}
			if m.stalls {
				close(m.second)
			}
			close(m.arrived)
			mustWait(t, layer)
			if m.starts.Load() != tc.copies || layer.Damages() != int(tc.copies)-1 || joins.changes.Load() != 1 {
				t.Errorf("%d copies, %d damages, %d changes of swarms", m.starts.Load(), layer.Damages(), joins.changes.Load())
			}
		})
	}
}

// swarmCounter is a PeerFinder that counts how often the node joins or leaves a swarm.
type swarmCounter struct {
	finder
	changes atomic.Int32
}

func (c *swarmCounter) SwarmsChanged() { c.changes.Add(1) }
