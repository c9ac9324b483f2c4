package controlplane

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
)

// asMember are the chart's values for a cluster that has the CRDs already, and gets an account for a hub.
const asMember = "crds.enabled=false,hub.enabled=false"

// join adds a newMemberServer to the fleet of the hub, with a token of the account for hubs.
func (s *surroundings) join(name, region string, member *server) {
	s.t.Helper()
	config, err := os.ReadFile(member.account(s.t, "shoal-hub"))
	if err != nil {
		s.t.Fatal(err)
	}
	s.server.apply(s.t, map[string]any{
		"apiVersion": "v1", "kind": "Secret",
		"metadata": map[string]any{"name": name, "namespace": shoalNS, "labels": map[string]string{
			"sigs.k8s.io/multicluster-runtime-kubeconfig": "true", "shoal.dev/region": region,
		}},
		"stringData": map[string]string{"kubeconfig": string(config)},
	})
}

// replica returns the only ModelReplica of a cluster.
func (s *server) replica(t *testing.T) *shoalv1alpha1.ModelReplica {
	t.Helper()
	list, err := s.replicas().List(within(t), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if len(list.Items) != 1 {
		t.Fatalf("%d ModelReplicas", len(list.Items))
	}
	var r shoalv1alpha1.ModelReplica
	decode(t, &list.Items[0], &r)
	return &r
}

// says writes the status of a ModelReplica, as the controller of the member would.
func (s *server) says(t *testing.T, status string) {
	t.Helper()
	r := s.replica(t)
	s.kubectl(t, "patch", "modelreplica", r.Name, "--subresource=status", "--type=merge", "-p", status)
}

func clusterOf(md *v1alpha1.ModelDistribution, name string) v1alpha1.ClusterStatus {
	for _, c := range md.Status.Clusters {
		if c.Name == name {
			return c
		}
	}
	return v1alpha1.ClusterStatus{}
}

// TestMembers: each cluster gets one ModelReplica for the example, including clusters that are added later or were
// down.
func TestMembers(t *testing.T) {
	s := newSurroundings(t)
	a, b := newMemberServer(t), newMemberServer(t)
	files := modelFiles(1, 1<<20)
	s.put(folder, files)
	tracker := s.daemon("tracker", "tracker", "--listen", "127.0.0.1:0", "--plaintext")
	s.start("--cluster-name", "hub", "--region", "cn-hangzhou", "--tracker", "http://"+tracker, "--plaintext")
	s.join("beijing-1", "cn-beijing", a)
	s.server.kubectl(t, "apply", "-f", filepath.Join(examples, "modeldistribution.yaml"))
	name := "default." + sampleName
	md := s.server.until(t, sampleName, "Distributed", isTrue(v1alpha1.ConditionDistributed))

	t.Run("Replicas", func(t *testing.T) {
		for cluster, want := range map[*server]string{
			s.server: hangzhou + "/qwen/qwen3-8b@" + md.Status.Digest, a: beijing + "/test/qwen3-8b@" + md.Status.Digest,
		} {
			r := cluster.replica(t)
			if r.Name != name || r.Spec.Reference != want || r.Spec.ModelName != "qwen3-8b" || r.Spec.Bytes != md.Status.Bytes ||
				r.Spec.ClaimName != sampleName || r.Spec.PreloadConfig == nil || r.Spec.PreloadConfig.NodeSelector["nodegroup"] != "dev" {
				t.Errorf("replica %s: %+v", r.Name, r.Spec)
			}
		}
		// No controller runs there that would delete an announcement of layers.
		const contents = `go-template={{range .items}}{{range $key, $value := .data}}{{if ne $key "announcement.json"}}{{base64decode $value}}{{end}}{{end}}{{end}}`
		if got := a.kubectl(t, "get", "secret", "-A", "--field-selector=type!=helm.sh/release.v1", "-o", contents); got != "" && got != `{"auths":{}}` {
			t.Errorf("beijing-1 got a login: %s", got)
		}
		if md.Status.Summary.Clusters != "0/2" || md.Status.Phase != v1alpha1.PhaseDistributing {
			t.Errorf("%s clusters, phase %s", md.Status.Summary.Clusters, md.Status.Phase)
		}
	})

	t.Run("Status", func(t *testing.T) {
		const ready = `{"status":{"inMemory":"2/3","nodes":{"wanted":3,"onDisk":3,"inMemory":2,"failed":1,"failures":[{"node":"n3","reason":"MemoryFull","message":"no room"}]},
"conditions":[{"type":"Ready","status":"True","reason":"Done","message":"","lastTransitionTime":"2026-11-26T12:00:00Z","observedGeneration":%d}]}}`
		a.says(t, fmt.Sprintf(ready, a.replica(t).Generation))
		md := s.server.until(t, sampleName, "what the cluster says", func(md *v1alpha1.ModelDistribution) bool {
			return clusterOf(md, "beijing-1").Ready && md.Status.Summary.InMemory == "2/3"
		})
		if c := clusterOf(md, "beijing-1"); c.Nodes.Failed != 1 || c.Nodes.Failures[0].Reason != "MemoryFull" {
			t.Errorf("%+v", c)
		}
	})

	t.Run("Later", func(t *testing.T) { // a cluster is added: nothing is packed or pushed again, and the other clusters do not change
		before := a.replica(t).ResourceVersion
		read, sent := s.oss.Requests(), s.members[hangzhou].Received()+s.members[beijing].Received()
		s.join("hangzhou-2", "cn-hangzhou", b)
		s.server.until(t, sampleName, "Distributed to three", func(md *v1alpha1.ModelDistribution) bool {
			return isTrue(v1alpha1.ConditionDistributed)(md) && len(md.Status.Clusters) == 3
		})
		if r := b.replica(t); r.Spec.Reference != hangzhou+"/qwen/qwen3-8b@"+md.Status.Digest {
			t.Errorf("replica %+v", r.Spec)
		}
		if after := a.replica(t).ResourceVersion; after != before {
			t.Errorf("the first cluster's replica was touched: %s, %s", before, after)
		}
		if again := s.members[hangzhou].Received() + s.members[beijing].Received(); again != sent || fmt.Sprint(s.oss.Requests()) != fmt.Sprint(read) {
			t.Errorf("%d bytes were sent again, the bucket was asked %v, before %v", again-sent, s.oss.Requests(), read)
		}
	})

	t.Run("Down", func(t *testing.T) { // a cluster is down: the others continue, and it gets the model later
		if err := b.control.APIServer.Kill(); err != nil {
			t.Fatal(err)
		}
		s.server.create(t, theSample(t, "second", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelVersion = "v2" }))
		md := s.server.until(t, "second", "two clusters of three", func(md *v1alpha1.ModelDistribution) bool {
			return clusterOf(md, "hub").Replica != "" && clusterOf(md, "beijing-1").Replica != "" && clusterOf(md, "hangzhou-2").Message != ""
		})
		t.Log(clusterOf(md, "hangzhou-2").Message)
		if err := b.control.APIServer.Start(within(t)); err != nil {
			t.Fatal(err)
		}
		s.server.until(t, "second", "Distributed when it is back", isTrue(v1alpha1.ConditionDistributed))
	})

	t.Run("Chosen", func(t *testing.T) { // a cluster is not chosen any more
		s.server.kubectl(t, "patch", "mdist", "second", "--type=merge", "-p", `{"spec":{"targets":{"clusters":{"allClusters":null,"names":["beijing-1"]}}}}`)
		s.server.until(t, "second", "only one cluster", func(md *v1alpha1.ModelDistribution) bool {
			return len(md.Status.Clusters) == 1 && md.Status.Clusters[0].Name == "beijing-1"
		})
		if b.replica(t).Name != name { // the first version's
			t.Error("the replica is still there")
		}
	})

	t.Run("Delete", func(t *testing.T) {
		s.server.kubectl(t, "delete", "mdist", "second", sampleName)
		for _, cluster := range []*server{s.server, a, b} {
			list, err := cluster.replicas().List(within(t), metav1.ListOptions{})
			if err != nil || len(list.Items) > 0 {
				t.Errorf("%d replicas stay, %v", len(list.Items), err)
			}
		}
		if !s.tagged(hangzhou, "qwen/qwen3-8b", "v1") {
			t.Error("the image went too, though deletionPolicy is Retain")
		}
	})
}

// TestHubMoves: a hub without a member is not one of the clusters. If it is installed in another cluster with the same
// ID, it takes over the existing ModelReplicas.
func TestHubMoves(t *testing.T) {
	s := newSurroundings(t)
	member := newMemberServer(t)
	s.put(folder, modelFiles(1, 1<<20))
	distribute := func(flags ...string) *hub {
		t.Helper()
		h := s.start(flags...)
		s.join("beijing-1", "cn-beijing", member)
		s.server.kubectl(t, "apply", "-f", filepath.Join(examples, "modeldistribution.yaml"))
		md := s.server.until(t, sampleName, "Distributed", isTrue(v1alpha1.ConditionDistributed))
		if len(md.Status.Clusters) != 1 || md.Status.Summary.Clusters != "0/1" || clusterOf(md, "beijing-1").Replica == "" {
			t.Errorf("want beijing-1 alone: %+v", md.Status.Clusters)
		}
		return h
	}
	old := distribute("--hub-id", "fleet-1")
	before := member.replica(t)
	old.end(syscall.SIGKILL)

	s.server = newHubServer(t) // its kube-system has another UID
	s.install()
	distribute("--hub-id", "fleet-1")
	if after := member.replica(t); after.UID != before.UID || after.Labels["shoal.dev/hub"] != "fleet-1" {
		t.Errorf("the ModelReplica was replaced, or belongs to another hub: %v", after.Labels)
	}
}
