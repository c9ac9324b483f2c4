package page

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/testkit/browser"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
)

// realRegion is a region with a registry, a mirror and peers, and a browser that shows its page.
type realRegion struct {
	*region
	*browser.Browser
	t        *testing.T
	registry string
	// While layers is locked, the registry sends no layer of a model.
	layers sync.RWMutex
}

func newRealRegion(t *testing.T, nodes ...string) *realRegion {
	t.Helper()
	r := &realRegion{t: t, Browser: browser.Start(t), region: newRegion(t)}
	server, stop, err := regiontest.StartRegistry(t.Context(), registryserver.Config{Faults: r.holdLayers})
	must(t, err)
	t.Cleanup(func() {
		r.Close()
		must(t, errors.Join(stop(), disk.RemoveTree(r.Dir))) // the folders of models are read-only
	})
	r.registry = server.Addr().String()
	must(t, r.NewMirror("mirror", regiontest.Upstream(r.registry)).Start(t.Context()))
	for _, name := range nodes {
		must(t, r.NewNode(name, regiontest.NoYield).Start(t.Context()))
	}
	r.Open(r.url)
	return r
}

func (r *realRegion) holdLayers(request *http.Request) registryserver.Fault {
	if strings.Contains(request.URL.Path, "/blobs/") {
		r.layers.RLock()
		defer r.layers.RUnlock()
	}
	return registryserver.Fault{}
}

// push pushes a model of 8 MiB as NAME:TAG.
func (r *realRegion) push(image string) {
	r.t.Helper()
	dir, content := r.t.TempDir(), make([]byte, 8<<20)
	var seed [32]byte
	copy(seed[:], image)
	_, _ = rand.NewChaCha8(seed).Read(content) // never fails
	must(r.t, os.WriteFile(filepath.Join(dir, "weights.bin"), content, 0o644))
	must(r.t, r.Run(r.t.Context(), "push", dir, r.registry+"/"+image, "--plain-http", "--state", r.t.TempDir()))
}

// desire runs shoal desired with these models, in which REGISTRY stands for the registry.
func (r *realRegion) desire(models ...string) {
	r.t.Helper()
	file := filepath.Join(r.t.TempDir(), "models.yaml")
	text := strings.ReplaceAll("models: ["+strings.Join(models, ", ")+"]", "REGISTRY", r.registry)
	must(r.t, os.WriteFile(file, []byte(text), 0o644))
	must(r.t, r.ApplyDesired(r.t.Context(), file))
}

// says waits until the row of a model has a label in a colour and a sentence. shoal desired has to say the same.
func (r *realRegion) says(model, tone, label, sentence string) {
	r.t.Helper()
	row := fmt.Sprintf("#models tr[data-key=%q]", model)
	r.Shows(row+" .label."+tone, label)
	r.Shows(row, sentence)
	out, err := shoal(r.t.Context(), "desired", "--plaintext", "--tracker", r.Tracker.URL()).CombinedOutput()
	must(r.t, err)
	for line := range strings.Lines(string(out)) {
		if strings.HasPrefix(line, model+" ") && strings.HasSuffix(line, " "+label+"\n") {
			return
		}
	}
	r.t.Errorf("the page says %s of %s, and shoal desired says:\n%s", label, model, out)
}

// TestLostNode: a model is not Ready after its only node has ended, even when the tracker has forgotten that node.
func TestLostNode(t *testing.T) {
	t.Parallel()
	r := newRealRegion(t, "node-1")
	r.push("chat:v1")
	r.desire(`{name: named, reference: "REGISTRY/chat:v1", nodes: [node-1]}`, `{name: all, reference: "REGISTRY/chat:v1", allNodes: true}`)
	r.says("named", "good", "Ready", "1 of 1 node has v1.")
	r.Nodes[0].Kill()
	r.says("named", "bad", "Unknown", "1 node has stopped reporting")
	r.Open(r.url + "?node=node-1")
	r.Shows("#node", "its peer has stopped reporting", "named v1 unknown")
	r.Shows("#nodes", "No node")
	r.says("named", "bad", "Unknown", "node-1: no node with this name reports")
	r.says("all", "plain", "On no node", "No node has it")
	r.Shows("#answers", "1 model needs help")
}

// TestWrongNames: mistakes in the desired set are not shown as success.
func TestWrongNames(t *testing.T) {
	t.Parallel()
	r := newRealRegion(t, "node-1")
	r.push("chat:v1")
	r.desire(`{name: typo, reference: "REGISTRY/chat:v1", nodes: [node-1, nod-2]}`,
		`{name: no-tag, reference: "REGISTRY/chat:v9", allNodes: true}`, `{name: nowhere, reference: "REGISTRY/chat:v8"}`)
	t.Run("node", func(t *testing.T) {
		r.In(t).Shows("#models tr[data-key=typo]", "Unknown", "1 of 2 nodes has v1.", "nod-2: no node with this name reports")
	})
	t.Run("no nodes", func(t *testing.T) { r.In(t).Shows("#models tr[data-key=nowhere] .label.plain", "On no node") })
	t.Run("tag", func(t *testing.T) {
		b := r.In(t)
		b.Open(r.url + "?model=no-tag")
		b.Shows("#way .blocked", "Nodes blocked")
		if done := b.Text("#way .done"); done != "" {
			t.Fatalf("the registry lacks the tag, but this is done: %s", done)
		}
		b.Shows("#way .says", "0 of 1 node has v9. 1 node cannot get it.", "404")
		// Only a mirror with --tracker reports what the registry answers.
		must(t, r.NewMirror("second", regiontest.Upstream(r.registry), "--tracker", r.Tracker.URL()).Start(t.Context()))
		b.Shows("#way .blocked", "Registry blocked", "has no such image")
	})
	r.says("no-tag", "bad", "Failed", "has no such image")
	r.Photograph("wrong-names")
}

// TestNewVersion follows a model from its delivery to its next version, and opens the view of a node.
func TestNewVersion(t *testing.T) {
	t.Parallel()
	const long = "gpu-pool-a100-spot-7f9c4d2e-vmss00001a.westeurope.internal"
	r := newRealRegion(t, "node-10", "node-2", "node-1", long)
	other := `{name: other, reference: "REGISTRY/other:2027-01", nodes: [node-10]}`
	for _, image := range []string{"chat:v1", "chat:v2", "other:2027-01"} {
		r.push(image)
	}
	r.desire(`{name: chat, reference: "REGISTRY/chat:v1", allNodes: true}`, other)
	r.says("chat", "good", "Ready", "4 of 4 nodes have v1.")
	r.Shows("#models tr[data-key=chat]", "MiB from the registry", "MiB from peers")
	r.Shows("#nodes tbody th", long+" node-1 node-2 node-10")

	func() {
		r.layers.Lock()
		defer r.layers.Unlock()
		r.desire(`{name: chat, reference: "REGISTRY/chat:v2", allNodes: true}`, other)
		r.says("chat", "busy", "Updating", "0 of 4 nodes have v2. 4 nodes still have an earlier version.")
		filled := `Array.from(document.querySelectorAll("#models tr[data-key=chat] rect"), r => r.getBBox().width).some(w => w > 0)`
		if browser.Eval[bool](r.Browser, filled) {
			t.Error("the bar is not empty, although no byte has arrived")
		}
		r.Photograph("updating")
	}()
	r.says("chat", "good", "Ready", "4 of 4 nodes have v2.")

	r.Resize(390, 700)
	if browser.Eval[bool](r.Browser, `(e => e.scrollWidth > e.clientWidth)(document.querySelector("#nodes .scroll"))`) {
		t.Error("a long name pushes the models out of a narrow window")
	}
	r.Open(browser.Eval[string](r.Browser, `document.querySelector("#nodes tr[data-key='/node-1'] a").href`))
	r.Shows("#node", "Node node-1", "Free", "chat v2", "8.0")
	if text := r.Text("#node, #nodes tbody, #disks"); strings.Contains(text, "node-10") || strings.Contains(text, "other") {
		t.Errorf("the view of node-1 has node-10 or its model: %s", text)
	}
	r.Open(r.url + "?node=node-10")
	r.Shows("#node", "chat v2", "other 2027-01")
	r.Photograph("node")
	if all := r.Errors(); len(all) > 0 {
		t.Errorf("the console has errors: %q", all)
	}
}

// TestTrackerEnds: the page is not live without its tracker, and a new tracker does not know that there are no models.
func TestTrackerEnds(t *testing.T) {
	t.Parallel()
	b, r := browser.Start(t), newRegion(t, "a")
	r.reportAll(t, 1)
	b.Open(r.url)
	b.Shows("#live", "Live")
	r.Tracker.Kill()
	b.Shows("#live", "No data")
	b.Shows("#notices", "the region's tracker does not answer: check that it runs")
	b.Photograph("no-tracker")

	must(t, r.Tracker.Start(t.Context()))
	b.Shows("#notices", "does not know the desired set")
	b.Shows("main", "Where are my models? Not known", "What is late? Not known", "No model is known")
}
