package controlplane

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestIdle: when all models are completely distributed, the controller stops sending requests to the API server.
// It still checks the registries every two seconds.
func TestIdle(t *testing.T) {
	models, quiet := tier.Pick(4, 50), tier.Pick(7*time.Second, 2*time.Minute)
	r := newRegion(t)
	r.server.apply(t, map[string]any{"apiVersion": "v1", "kind": "Node", "metadata": map[string]any{ // which the PVCs list
		"name": "n1", "labels": map[string]string{"kubernetes.io/hostname": "n1"},
	}})
	r.put(folder, modelFiles(1, 1<<10))
	r.server.pushSecret(t, "pull", pushUser, pushPass)
	for i := range models {
		r.server.create(t, theSample(t, fmt.Sprintf("m%02d", i), func(md *v1alpha1.ModelDistribution) {
			if i%2 == 0 {
				md.Spec.Targets.Registries[0].PullSecret = "pull"
			}
		}))
	}
	reported := time.Now()
	report := func() { // like a mirror and a node
		r.mirrorReads(t, "")
		set, err := r.tracker.Desired(within(t), "", "", 0)
		if err != nil {
			t.Fatal(err)
		}
		node := wire.Progress{Node: "n1"}
		for _, m := range set.Models {
			node.Models = append(node.Models, wire.ModelProgress{Name: m.Name, Reference: m.Reference, State: "Ready", Bytes: 1, Total: 1, InMemoryBytes: 1})
		}
		if err := r.tracker.Report(within(t), node); err != nil {
			t.Fatal(err)
		}
		reported = time.Now()
	}
	for ready := 0; ready < models; { // each step has its own deadline, however many models there are
		before := ready
		await(t, func() string {
			report()
			states := r.server.get(t, "mdist", "-o", "jsonpath={.items[*].status.phase}")
			if ready = strings.Count(states, "Ready"); ready <= before {
				return fmt.Sprintf("%d of %d models are ready: %s", ready, models, states)
			}
			return ""
		})
	}
	await(t, func() string {
		named := r.server.get(t, "pvc", `--output=jsonpath={.items[*].metadata.annotations.shoal\.dev/in-memory}`)
		if n := strings.Count(named, "n1"); n < models {
			return fmt.Sprintf("%d of %d claims name the node that has their model", n, models)
		}
		return ""
	})
	requests := func() (busy []cluster.Request) {
		t.Helper()
		all, err := r.server.control.Requests()
		if err != nil {
			t.Fatal(err)
		}
		for _, q := range all {
			if q.Verb != "watch" && q.ObjectRef.Resource != "leases" {
				busy = append(busy, q)
			}
		}
		return busy
	}
	before := requests()
	if len(before) < models {
		t.Fatalf("the audit log has only %d requests", len(before))
	}
	// A few Events follow the last status, as late as the machine is slow. So each request begins the
	// quiet time again, and one that is repeated keeps it from ending.
	since := time.Now()
	succeed(t, wait.PollEvery(wait.Within(t, wait.Patience+quiet), time.Second, func(context.Context) error {
		if time.Since(reported) > min(quiet/2, 10*time.Second) {
			report()
		}
		if now := requests(); len(now) > len(before) {
			before, since = now, time.Now()
		}
		if time.Since(since) < quiet {
			return fmt.Errorf("the controller still sends requests, such as %+v", before[len(before)-1])
		}
		return nil
	}))
	t.Logf("%d requests until all models were ready, none in %s", len(before), quiet)
}

// TestRestartRepeatsNothing: a hub that is started again writes neither a replica nor its pull Secret again.
func TestRestartRepeatsNothing(t *testing.T) {
	s := newSurroundings(t)
	a := newMemberServer(t)
	s.join("a", "cn-hangzhou", a)
	s.put(folder, modelFiles(1, 1<<10))
	s.server.pushSecret(t, "pull", pushUser, pushPass)
	deliver := func(name string) {
		s.server.create(t, theSample(t, name, func(md *v1alpha1.ModelDistribution) {
			md.Spec.ModelVersion, md.Spec.Targets.Registries[0].PullSecret = v1alpha1.ModelVersion(name), "pull"
		}))
		s.server.until(t, name, "Distributed", isTrue(v1alpha1.ConditionDistributed))
		a.kubectl(t, "wait", "modelreplica", "default."+name, "--timeout=2m", `--for=jsonpath={.metadata.annotations.shoal\.dev/login}`)
	}
	hub := s.start("--cluster-name", "")
	deliver("first")
	hub.end(syscall.SIGTERM)
	first := a.replica(t)
	writes := func() (found []string) {
		all, err := a.control.Requests()
		succeed(t, err)
		for _, q := range all {
			if name := q.ObjectRef.Name; q.Verb != "get" && (name == first.Name || name == first.Spec.PullSecret) {
				found = append(found, q.Verb+" "+q.RequestURI)
			}
		}
		return found
	}
	before := writes()
	s.start("--cluster-name", "")
	deliver("second") // by then, the hub has looked at the first model
	if after := writes(); len(before) == 0 || len(after) != len(before) {
		t.Errorf("%d writes before the restart, and after it %q", len(before), after[len(before):])
	}
}
