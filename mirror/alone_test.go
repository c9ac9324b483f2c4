package mirror

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/internal/registryserver"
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
