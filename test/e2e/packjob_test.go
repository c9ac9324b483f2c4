package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
)

// TestPackJob: a model is packed by a Job on a node. Its Pod is killed in the middle, and the Job's next Pod reads and
// sends what was missing.
func TestPackJob(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	w := newWorld(t)
	// The first three quarters of each shard are sent. The rest waits until the first Pod is dead.
	const shard = 64 << 20
	gate := make(chan struct{})
	s := newSample(t, shard, func(r *http.Request) osstest.Fault {
		var off, end int64
		if n, _ := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &off, &end); r.Method == http.MethodGet && n == 2 && end >= shard*3/4 {
			return osstest.Fault{Fault: faults.Fault{Wait: gate}}
		}
		return osstest.Fault{}
	})
	c, client := addCluster(t, w, "one", 1)
	i := newInstallation(t, c, client)
	i.prepare()
	s.secrets(i)
	i.install(map[string]any{"member": map[string]any{"enabled": false}, "hub": map[string]any{"packer": "job", "reach": s.reach}})
	i.run("kubectl", "apply", "--filename", "examples/modeldistribution.yaml")

	err := until(within(t), func(context.Context) error {
		done := i.run("kubectl", "get", "modeldistribution", sampleName, "--output=jsonpath={.status.packing.doneBytes}")
		if n, _ := strconv.ParseInt(done, 10, 64); n < 4*shard*3/4 { // nothing yet is no number
			return errors.New("less than three quarters are packed: " + done)
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, i.state())
	}
	before := s.read()
	i.run("kubectl", "delete", "pod", "--selector=shoal.dev/pack", "--force", "--grace-period=0")
	close(gate)
	i.run("kubectl", "wait", "--for=condition=Synced", "modeldistribution/"+sampleName, "--timeout=3m")
	again := s.read() - before
	t.Logf("%d MiB were read before the kill, %d after it", before>>20, again>>20)
	if again > s.size()*3/4 {
		t.Errorf("after the kill %d bytes were read, of %d", again, s.size())
	}
	err = until(within(t), func(context.Context) error {
		if left := i.run("kubectl", "get", "jobs,pods,configmaps,serviceaccounts", "--all-namespaces", "--selector=shoal.dev/pack", "--output=name"); strings.TrimSpace(left) != "" {
			return errors.New("what was made for the packing is still there: " + left)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
