package test

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
)

// TestTagNamesOneVersion: a tag moves after the desired set was sent. Nodes that start late or again get the same
// version as the others, until the set is sent again.
func TestTagNamesOneVersion(t *testing.T) {
	t.Parallel()
	for name, onlyMirrorKnowsIt := range map[string]bool{"the command looks it up": false, "the mirror looks it up": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newEmptyRegion(t)
			r.startTracker()
			host, flags, login := r.upstream.host, []string{}, ""
			if onlyMirrorKnowsIt { // the command asks no host without a dot
				host, flags = "inner", []string{"--tracker", r.Tracker.URL()}
				login = ", login: {username: alice, password: right}"
			}
			r.start(r.NewMirror("mirror", append(flags, "--upstream="+host+"=http://"+r.upstream.host)...))
			push := func(version string) *model.Image {
				dir := t.TempDir()
				writeFile(t, filepath.Join(dir, "version"), []byte(version))
				if r.upstream.set(nil); onlyMirrorKnowsIt {
					defer r.upstream.set(onlyAlice)
				}
				return r.push(dir, "v1")
			}
			send := func(want *model.Image) {
				t.Helper()
				file := r.Path("models.yaml")
				writeFile(t, file, fmt.Appendf(nil, "models: [{name: m, reference: '%s/models/m:v1', allNodes: true%s}]", host, login))
				must(t, r.ApplyDesired(t.Context(), file))
				r.until("the tag is looked up", func() bool {
					set, err := r.Control.Desired(t.Context(), "", "", 0)
					return err == nil && set.Models[0].Digest == want.Digest().String()
				})
			}
			allHave := func(want *model.Image) {
				t.Helper()
				for _, n := range r.Nodes {
					r.until(n.Name+" has the version", func() bool {
						has := r.status(n).Models
						return len(has) == 1 && has[0].State == "Ready" && has[0].Digest == want.Digest().String()
					})
				}
			}

			one := push("1")
			send(one)
			early := r.addNode()
			allHave(one)

			two := push("2")
			r.stop(r.Mirror)
			r.start(r.Mirror)
			r.addNode()
			r.stop(early)
			r.start(early)
			allHave(one)
			send(two)
			allHave(two)

			three := push("3") // the mirror still remembers the second version
			send(three)
			allHave(three)
		})
	}
}
