package test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestFirstReleaseCommands: the commands of release 0.0.1 work, and print their new names.
func TestFirstReleaseCommands(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "model.bin"), []byte("weights"))
	for old, now := range map[string]string{"warm": "shoal memory load", "residency": "shoal memory show"} {
		res := finish(t, shoal(t, old, dir, "--json"))
		var got struct{ Resident, InMemory *int64 }
		if err := json.Unmarshal([]byte(res.stdout), &got); err != nil || got.Resident == nil || *got.Resident != *got.InMemory {
			t.Errorf("shoal %s prints %s (%v)", old, res.stdout, err)
		}
		if !strings.Contains(res.stderr, now) {
			t.Errorf("shoal %s does not name %s: %s", old, now, res.stderr)
		}
		if strings.Contains(succeed(t, "--help"), "\n  "+old) {
			t.Errorf("the help shows %s", old)
		}
	}
}

// TestPrevious: --previous names a version that is too old for the automatic reuse.
func TestPrevious(t *testing.T) {
	t.Parallel()
	dir, reg := t.TempDir(), newUpstream(t, nil)
	writeFile(t, filepath.Join(dir, "model.bin"), []byte("weights"))
	state := "--state=" + t.TempDir()
	succeed(t, "push", dir, reg.host+"/m:v1", state)
	other := t.TempDir()
	writeFile(t, filepath.Join(other, "model.bin"), []byte("other weights"))
	succeed(t, "push", other, reg.host+"/m:v2", state)
	repo := openRepository(t, reg.host+"/m:v2")
	newer, err := repo.Resolve(wait.Context(t), "v2")
	for i := 3; i < 20 && err == nil; i++ {
		err = repo.Tag(wait.Context(t), newer, fmt.Sprint("v", i))
	}
	if err != nil {
		t.Fatal(err)
	}
	res := finish(t, shoal(t, "push", dir, reg.host+"/m:v20", state, "--previous", "v1", "--json"))
	if !strings.Contains(res.stdout, `"layers_reused":1`) || !strings.Contains(res.stderr, "deprecated") {
		t.Errorf("%+v", res)
	}
}

// TestFirstReleaseSettings: a region runs with the settings of release 0.0.1, as flags, in a file,
// and as variables. It serves the metrics of that release.
func TestFirstReleaseSettings(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	source := t.TempDir()
	files := map[string][]byte{"model.bin": []byte("weights")}
	writeFile(t, filepath.Join(source, "model.bin"), files["model.bin"])
	image := r.push(source, "v1")

	upstreams, config := r.Path("upstreams.yaml"), r.Path("config.yaml")
	writeFile(t, upstreams, fmt.Appendf(nil, "upstreams:\n- {name: %[1]q, address: 'http://%[1]s', rate: 200MiB}\n", r.upstream.host))
	writeFile(t, config, fmt.Appendf(nil, "upstreams: %s\ntag-ttl: 1s\n", upstreams))
	r.Mirror.Args = slices.DeleteFunc(r.Mirror.Args, func(arg string) bool { return strings.HasPrefix(arg, "--upstream=") })
	for _, flags := range [][]string{{"--upstreams", upstreams, "--tag-ttl=1s"}, {"--config", upstreams}, {"--config", config}} {
		r.stop(r.Mirror)
		r.start(r.Mirror, flags...)
		if logs := r.Mirror.Log(); !strings.Contains(logs, `"flag":"--upstreams"`) {
			t.Errorf("%v: the mirror gives no advice:\n%s", flags, logs)
		}
	}

	node := r.newNode()
	node.Command = []string{"env", "SHOAL_WARM=true", binary}
	r.start(node)
	r.setDesired("v1")
	r.awaitFiles(image, files, node)
	if !strings.Contains(node.Log(), "use --all-in-memory") {
		t.Errorf("the peer gives no advice:\n%s", node.Log())
	}
	r.until("the model is in memory", func() bool {
		return strings.Contains(r.get(node, "/metrics"), `shoal_pagecache_resident_bytes{model="v1"} 7`)
	})
	if old, now := r.metric(node, "shoal_peer_origin_bytes_total"), r.metric(node, `shoal_peer_received_bytes_total{from="registry"}`); old != now || old == 0 {
		t.Errorf("%d bytes came from the origin, and %d from the registry", old, now)
	}
	if n := r.metric(r.Mirror, `shoal_mirror_upstream_requests_total{result="ok"}`); n == 0 {
		t.Error("the mirror counts no request under the earlier name")
	}

	desired := r.Path("desired.yaml")
	if err := os.WriteFile(desired, []byte("models: [{name: all, reference: r/a:1}, {name: none, reference: r/a:1, nodes: []}]"), 0o600); err != nil {
		t.Fatal(err)
	}
	res := finish(t, shoal(t, "desired", desired, "--tracker", r.Tracker.URL(), "--certs", r.issue("controller")))
	if res.code != 0 || strings.Count(res.stderr, "warning") != 1 || !strings.Contains(res.stderr, `"all": add "allNodes: true"`) {
		t.Errorf("a model without nodes: %+v", res)
	}
}
