package mirror

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// isAlone requests the segments of a blob with further parameters.
func (r *rig) isAlone(d digest.Digest, query string) bool {
	r.t.Helper()
	got := r.get("/v2/" + repoName + "/_shoal/segments/" + d.String() + "?from=0" + query)
	var said pullapi.AloneAnswer
	if err := json.Unmarshal(got.body, &said); err != nil || got.status != http.StatusOK {
		r.t.Fatalf("status %d, %v", got.status, err)
	}
	return said.Alone
}

func TestAloneUntilASecondNodeAsks(t *testing.T) {
	for name, second := range map[string]string{"the same question": "&alone=ask", "segments": ""} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			d, _ := r.push(9 * mib)
			// The fill cannot end before the answer.
			answered, answer := context.WithCancel(wait.Context(t))
			defer answer()
			r.setFault(func(req *http.Request) registryserver.Fault {
				if req.Method == http.MethodGet {
					<-answered.Done()
				}
				return registryserver.Fault{}
			})
			if !r.isAlone(d, "&alone=ask") {
				t.Error("the first node is not alone")
			}
			answer()
			if r.isAlone(d, second) || r.isAlone(d, "&alone=watch") {
				t.Error("one of two nodes is alone")
			}
		})
	}
}

func TestNotAloneWithAPassingBlob(t *testing.T) {
	r := newRig(t, func(c *Config) { c.Quota = 14 * mib })
	if d, _ := r.push(18 * mib); r.isAlone(d, "&alone=ask") {
		t.Error("a node may read a passing blob without swarms")
	}
}

func TestAloneWithADraft(t *testing.T) {
	for name, passed := range map[string]int{"a second node at once": 0, "after a segment": 1} {
		t.Run(name, func(t *testing.T) {
			r := newDraftRig(t, 64*mib)
			d, blob := r.push(21 * mib)
			repo := Repository{Upstream: draftHost, Name: repoName}
			confirming, err := r.mirror.Blob(wait.Context(t), repo, d)
			if err != nil {
				t.Fatal(err)
			}
			defer confirming.Close()
			if !r.isAloneWithDraft(d) {
				t.Error("the first node is not alone")
			}
			r.readSegments(d, blob, 0, passed)
			if r.isAloneWithDraft(d) {
				t.Error("the second node is alone")
			}
			if alone, err := r.mirror.blobs.WatchAlone(wait.Context(t), repo, d); alone || err != nil {
				t.Errorf("the first node is still alone: %t, %v", alone, err)
			}
		})
	}
}

// TestLaterNodeOfADraftStartsNoFill: it gets the file from the first node, and not from the source again.
func TestLaterNodeOfADraftStartsNoFill(t *testing.T) {
	r := newDraftRig(t, 64*mib)
	d, blob := r.push(9 * mib)
	r.finishDraft(d, blob, 0)
	isOpen := func() bool {
		_, ok := r.mirror.blobs.State(store.Key{Digest: d, Scope: draftHost})
		return ok
	}
	wait.For(t, "the end of the window", func() bool { return !isOpen() })
	if r.isAloneWithDraft(d) || isOpen() {
		t.Error("the later node reads the file from the source")
	}
}

func (r *rig) isAloneWithDraft(d digest.Digest) bool {
	r.t.Helper()
	alone, err := r.mirror.blobs.AskAlone(wait.Context(r.t), Repository{Upstream: draftHost, Name: repoName}, d)
	if err != nil {
		r.t.Fatal(err)
	}
	return alone
}
