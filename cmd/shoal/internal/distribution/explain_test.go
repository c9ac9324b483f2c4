package distribution

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
)

const imageDigest = "sha256:5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a"

// steps are the conditions in the order in which they become true.
var steps = []string{
	v1alpha1.ConditionSourceResolved, v1alpha1.ConditionPackaged, v1alpha1.ConditionSynced,
	v1alpha1.ConditionDistributed, v1alpha1.ConditionPreloaded, v1alpha1.ConditionReady,
}

// example returns a ModelDistribution with two registries, and two clusters with three nodes each. Its first n steps are done.
func example(n int, changes ...func(*v1alpha1.ModelDistribution)) *v1alpha1.ModelDistribution {
	registry := func(region v1alpha1.Region) v1alpha1.RegistryTarget {
		return v1alpha1.RegistryTarget{Namespace: "qwen", Options: v1alpha1.RegistryOptions{Type: v1alpha1.RegistryACR, InstanceName: "m", Region: region}}
	}
	d := &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Name: "qwen3-8b-v1", Namespace: "default", Generation: 1},
		Spec: v1alpha1.ModelDistributionSpec{
			ModelName: "qwen3-8b", ModelVersion: "v1",
			ModelSource: v1alpha1.ModelSource{OSS: &v1alpha1.OSSSource{Region: "cn-hangzhou", Bucket: "models-poc", Path: "/qwen3-8b/v1/"}},
			Targets: v1alpha1.Targets{
				Registries: []v1alpha1.RegistryTarget{registry("cn-hangzhou"), registry("cn-beijing")},
				Clusters:   &v1alpha1.ClusterTargets{AllClusters: true, PreloadConfig: &v1alpha1.PreloadConfig{Tier: v1alpha1.TierMemory}},
			},
		},
		Status: v1alpha1.ModelDistributionStatus{
			ObservedGeneration: 1,
			Registries: []v1alpha1.RegistryStatus{
				{Reference: "m.cn-hangzhou/qwen3-8b:v1", State: v1alpha1.RegistryPending},
				{Reference: "m.cn-beijing/qwen3-8b:v1", State: v1alpha1.RegistryPending},
			},
			Clusters: []v1alpha1.ClusterStatus{
				{Name: "beijing", Nodes: v1alpha1.NodesStatus{Wanted: 3}},
				{Name: "hangzhou", Nodes: v1alpha1.NodesStatus{Wanted: 3}},
			},
		},
	}
	s := &d.Status
	s.Phase = []v1alpha1.Phase{
		v1alpha1.PhasePending, v1alpha1.PhasePacking, v1alpha1.PhaseSyncing, v1alpha1.PhaseDistributing,
		v1alpha1.PhaseDistributing, v1alpha1.PhaseReady, v1alpha1.PhaseReady,
	}[n]
	for i, name := range steps {
		c := metav1.Condition{Type: name, Status: metav1.ConditionFalse, Reason: "Progressing"}
		if i < n {
			c.Status, c.Reason = metav1.ConditionTrue, "Done"
		}
		s.Conditions = append(s.Conditions, c)
	}
	if n >= 2 {
		s.Digest, s.Bytes = imageDigest, 16<<30
		s.Registries[0] = v1alpha1.RegistryStatus{Reference: s.Registries[0].Reference, State: v1alpha1.RegistrySynced, Bytes: s.Bytes, Digest: imageDigest}
	}
	if n >= 3 {
		s.Registries[1] = v1alpha1.RegistryStatus{Reference: s.Registries[1].Reference, State: v1alpha1.RegistrySynced, Bytes: s.Bytes, Digest: imageDigest}
	}
	for i := range s.Clusters {
		s.Clusters[i].Ready = n >= 4
		if n >= 5 {
			s.Clusters[i].Nodes = v1alpha1.NodesStatus{Wanted: 3, OnDisk: 3, InMemory: 3, Preferred: true}
		}
	}
	for _, change := range changes {
		change(d)
	}
	return d
}

// withCondition sets the reason and the message of a condition.
func withCondition(condition, reason, message string) func(*v1alpha1.ModelDistribution) {
	return func(d *v1alpha1.ModelDistribution) {
		i := slices.IndexFunc(d.Status.Conditions, func(c metav1.Condition) bool { return c.Type == condition })
		d.Status.Conditions[i].Reason, d.Status.Conditions[i].Message = reason, message
	}
}

func withPhase(p v1alpha1.Phase) func(*v1alpha1.ModelDistribution) {
	return func(d *v1alpha1.ModelDistribution) { d.Status.Phase = p }
}

func withPacking(p v1alpha1.PackingStatus) func(*v1alpha1.ModelDistribution) {
	return func(d *v1alpha1.ModelDistribution) {
		d.Status.Packing = &p
		d.Status.Registries[0].State = v1alpha1.RegistryPushing
	}
}

func withRegistry(i int, state v1alpha1.RegistryState, bytes int64, message string) func(*v1alpha1.ModelDistribution) {
	return func(d *v1alpha1.ModelDistribution) {
		r := &d.Status.Registries[i]
		r.State, r.Bytes, r.Message = state, bytes, message
	}
}

func withCluster(i int, ready bool, message string, n v1alpha1.NodesStatus) func(*v1alpha1.ModelDistribution) {
	return func(d *v1alpha1.ModelDistribution) {
		c := &d.Status.Clusters[i]
		c.Ready, c.Message, c.Nodes = ready, message, n
	}
}

func withDeletion(finalizers ...string) func(*v1alpha1.ModelDistribution) {
	return func(d *v1alpha1.ModelDistribution) {
		d.DeletionTimestamp, d.Finalizers = &metav1.Time{Time: time.Unix(1, 0)}, finalizers
		d.Status.Phase = v1alpha1.PhaseDeleting
	}
}

func TestExplain(t *testing.T) {
	full := v1alpha1.NodesStatus{Wanted: 3, OnDisk: 3, InMemory: 3}
	const unreachable = "the API server has not answered for 5 minutes: check its kubeconfig Secret"
	for _, tc := range []struct {
		name     string
		d        *v1alpha1.ModelDistribution
		state    diagnosis.State
		summary  string
		advice   string   // a part of it; "" is no advice
		evidence []string // kind and name
	}{
		{
			"ready", example(6), diagnosis.StateReady,
			"It is Ready: 2 registries and 2 clusters have it, and 6 of 6 nodes have it in memory.", "", nil,
		},
		{
			"ready, with two problems", example(6, func(d *v1alpha1.ModelDistribution) {
				d.Status.Conditions[4] = metav1.Condition{Type: "Preloaded", Status: "False", Reason: "NoPeer", Message: "correct the selector"}
				d.Status.Conditions = append(d.Status.Conditions, metav1.Condition{Type: "Healthy", Status: "False", Reason: "PodUnserved", Message: "a Pod waits"})
			}), diagnosis.StateHeld,
			"Pods can use it, but it needs your help. PodUnserved: a Pod waits. NoPeer: correct the selector.", "", []string{"condition Healthy", "condition Preloaded"},
		},
		{
			"ready, and the pool has scaled to zero", example(6, func(d *v1alpha1.ModelDistribution) {
				d.Status.Conditions[4] = metav1.Condition{Type: "Preloaded", Status: "False", Reason: "NoNodes", Message: "no node matches"}
			}), diagnosis.StateReady,
			"It is Ready: 2 registries and 2 clusters have it, and 6 of 6 nodes have it in memory. Its preload waits for nodes: no node matches.", "", nil,
		},
		{
			"ready, and Pods are stuck", example(6, func(d *v1alpha1.ModelDistribution) {
				d.Status.Conditions = append(d.Status.Conditions, metav1.Condition{Type: "Healthy", Status: "False", Reason: "PodsStuck", Message: "node a: no room"})
			}), diagnosis.StateHeld,
			"Some Pods cannot use it, and need your help. PodsStuck: node a: no room.", "", []string{"condition Healthy"},
		},
		{
			"ready without clusters", example(6, func(d *v1alpha1.ModelDistribution) {
				d.Spec.Targets.Clusters, d.Status.Clusters = nil, nil
			}), diagnosis.StateReady, "It is Ready: 2 registries have it.", "", nil,
		},
		{
			"ready, and one cluster does not steer Pods", example(6, withCluster(1, true, "", full)), diagnosis.StateReady,
			"It is Ready: 2 registries and 2 clusters have it, and 6 of 6 nodes have it in memory. In hangzhou, new Pods do not prefer the nodes that have it: " +
				"upgrade Shoal there, and check the Helm value steering.enabled.", "", nil,
		},
		{
			"ready, as an image volume", example(6, withCluster(1, true, "", full), func(d *v1alpha1.ModelDistribution) { d.Spec.Targets.Clusters.Volume = v1alpha1.VolumeImage }), diagnosis.StateReady,
			"It is Ready: 2 registries and 2 clusters have it, and 6 of 6 nodes have it in memory. In hangzhou, new Pods do not prefer the nodes that have it: " +
				"upgrade Shoal there, and check the Helm value steering.enabled.", "", nil,
		},
		{
			"paused", example(1, withPacking(v1alpha1.PackingStatus{TotalBytes: 16 << 30}), func(d *v1alpha1.ModelDistribution) { d.Spec.Paused = true }), diagnosis.StatePaused,
			"spec.paused is true: nothing new starts, and what is available stays available.", `-p '{"spec":{"paused":false}}'`,
			[]string{"condition Packaged", "condition Synced", "condition Distributed", "condition Preloaded"},
		},
		{
			"not processed", &v1alpha1.ModelDistribution{}, diagnosis.StateWaiting,
			"No controller has processed it yet.", "whether the controller runs", nil,
		},
		{
			"ready, but changed since", example(6, func(d *v1alpha1.ModelDistribution) { d.Generation = 2 }), diagnosis.StateWaiting,
			"The controller has not processed the last change yet: the status is from generation 1 of the spec, the spec is at generation 2.", "whether the controller runs", nil,
		},
		{
			"another one has the version", example(1, withPhase(v1alpha1.PhaseFailed), withCondition("Packaged", "AlreadyPackaged", "default/first is qwen3-8b:v1 too, with other bytes: give this one another modelVersion")),
			diagnosis.StateHeld, "It cannot be packed (AlreadyPackaged): default/first is qwen3-8b:v1 too, with other bytes: give this one another modelVersion.", "",
			[]string{"condition Packaged"},
		},
		{
			"no secret", example(0, withPhase(v1alpha1.PhaseFailed), withCondition("SourceResolved", "SecretMissing", "Secret default/access has none of akId, AccessKeyId")),
			diagnosis.StateHeld, "The source cannot be used (SecretMissing): Secret default/access has none of akId, AccessKeyId.", "", []string{"condition SourceResolved"},
		},
		{
			"the registry's Secret is missing, so the source was not read", example(0, withPhase(v1alpha1.PhaseFailed),
				withCondition("SourceResolved", "Waiting", "the source has not been read yet: there is no Secret push-secret"),
				withCondition("Packaged", "Failed", "there is no Secret push-secret")), diagnosis.StateHeld,
			"It cannot be packed (Failed): there is no Secret push-secret.", "", []string{"condition Packaged"},
		},
		{
			"listing", example(0), diagnosis.StateWaiting, "The files of oss://models-poc/qwen3-8b/v1 are being listed.", "", []string{"condition SourceResolved"},
		},
		{
			"listing, with a message", example(0, withCondition("SourceResolved", "Listing", "1200 files so far")), diagnosis.StateWaiting,
			"The files of oss://models-poc/qwen3-8b/v1 are being listed: 1200 files so far.", "", []string{"condition SourceResolved"},
		},
		{
			"packing has not started", example(1, withCondition("Packaged", "Queued", "the packer's Pod is pending: 0/3 nodes are available")), diagnosis.StateWaiting,
			"Packing has not started yet: the packer's Pod is pending: 0/3 nodes are available.", "", []string{"condition Packaged"},
		},
		{
			"packing", example(1, withPacking(v1alpha1.PackingStatus{TotalBytes: 16 << 30, DoneBytes: 2 << 30, ReusedBytes: 6 << 30, BytesPerSecond: 256 << 20})), diagnosis.StateWaiting,
			"It is being packed: 50%, 8GiB of 16GiB, 256MiB/s, 32s left.", "", []string{"condition Packaged", "registry m.cn-hangzhou/qwen3-8b:v1"},
		},
		{
			"packing slowly", example(1, withPacking(v1alpha1.PackingStatus{TotalBytes: 16 << 30, DoneBytes: 1 << 30, BytesPerSecond: 1 << 20})), diagnosis.StateWaiting,
			"It is being packed: 6%, 1GiB of 16GiB, 1MiB/s, 4h16m left.", "oss-cn-hangzhou-internal.aliyuncs.com", []string{"condition Packaged", "registry m.cn-hangzhou/qwen3-8b:v1"},
		},
		{
			"packing slowly through the private endpoint", example(1, withPacking(v1alpha1.PackingStatus{TotalBytes: 16 << 30, DoneBytes: 1 << 30, BytesPerSecond: 1 << 20}), func(d *v1alpha1.ModelDistribution) {
				d.Spec.ModelSource.OSS.Endpoint = "oss-cn-hangzhou-internal.aliyuncs.com"
			}), diagnosis.StateWaiting,
			"It is being packed: 6%, 1GiB of 16GiB, 1MiB/s, 4h16m left.", "options.vpc: true", []string{"condition Packaged", "registry m.cn-hangzhou/qwen3-8b:v1"},
		},
		{
			"packing makes no progress", example(1, withPacking(v1alpha1.PackingStatus{TotalBytes: 16 << 30, DoneBytes: 8 << 30}), withCondition("Packaged", "Packing", "OSS has answered 503 for 2 minutes")), diagnosis.StateHeld,
			"Packing makes no progress at 50%, 8GiB of 16GiB: OSS has answered 503 for 2 minutes.", "kubectl get events -n default", []string{"condition Packaged", "registry m.cn-hangzhou/qwen3-8b:v1"},
		},
		{
			"packing has sent nothing yet", example(1, withPacking(v1alpha1.PackingStatus{TotalBytes: 16 << 30, ReusedBytes: 8 << 30})), diagnosis.StateWaiting,
			"Packing has started, but nothing was sent yet.", "kubectl get events -n default", []string{"condition Packaged", "registry m.cn-hangzhou/qwen3-8b:v1"},
		},
		{
			"everything is packed", example(1, withPacking(v1alpha1.PackingStatus{TotalBytes: 16 << 30, DoneBytes: 16 << 30})), diagnosis.StateWaiting,
			"All files are packed, and the image is being completed.", "", []string{"condition Packaged", "registry m.cn-hangzhou/qwen3-8b:v1"},
		},
		{
			"the first registry fails", example(1, withRegistry(0, v1alpha1.RegistryFailed, 0, "push-secret is refused (401): renew it")), diagnosis.StateHeld,
			"Registry m.cn-hangzhou/qwen3-8b:v1 does not have the image: push-secret is refused (401): renew it. 1 other registry is not affected.", "",
			[]string{"condition Packaged", "condition Synced", "registry m.cn-hangzhou/qwen3-8b:v1"},
		},
		{
			"a registry fails, the others continue, and clusters too", example(2, withRegistry(1, v1alpha1.RegistryFailed, 1<<30, "no route to host"),
				withCluster(1, true, "", full)), diagnosis.StateHeld,
			"Registry m.cn-beijing/qwen3-8b:v1 does not have the image: no route to host. 1 other registry is not affected.", "",
			[]string{"condition Synced", "registry m.cn-beijing/qwen3-8b:v1"},
		},
		{
			"a registry is receiving its copy", example(2, withRegistry(1, v1alpha1.RegistryCopying, 4<<30, "")), diagnosis.StateWaiting,
			"Registry m.cn-beijing/qwen3-8b:v1 is receiving the image: it has 4GiB of 16GiB.", "", []string{"condition Synced", "registry m.cn-beijing/qwen3-8b:v1"},
		},
		{
			"a registry waits", example(2), diagnosis.StateWaiting,
			"Registry m.cn-beijing/qwen3-8b:v1 does not have the image yet.", "", []string{"condition Synced", "registry m.cn-beijing/qwen3-8b:v1"},
		},
		{
			"a cluster waits for its registry", example(2, withRegistry(1, v1alpha1.RegistryCopying, 4<<30, ""), withCluster(0, false, "waits for m.cn-beijing", v1alpha1.NodesStatus{Wanted: 3})), diagnosis.StateWaiting,
			"Registry m.cn-beijing/qwen3-8b:v1 is receiving the image: it has 4GiB of 16GiB.", "", []string{"condition Synced", "registry m.cn-beijing/qwen3-8b:v1"},
		},
		{
			"a cluster is unreachable", example(3, withCluster(0, false, unreachable, v1alpha1.NodesStatus{Wanted: 3}), withCluster(1, true, "", full)), diagnosis.StateHeld,
			"Cluster beijing is not ready: " + unreachable + ". 1 other cluster is not affected.", "", []string{"condition Distributed", "cluster beijing"},
		},
		{
			"clusters create volumes", example(3), diagnosis.StateWaiting,
			"Pods cannot use it yet in beijing, hangzhou.", "", []string{"condition Distributed", "cluster beijing", "cluster hangzhou"},
		},
		{
			"nodes still fetch the draft", example(3, func(d *v1alpha1.ModelDistribution) { d.Status.Draft = &v1alpha1.DraftStatus{Digest: "sha256:d"} }), diagnosis.StateWaiting,
			"Pods can use only its draft so far in beijing, hangzhou.", "", []string{"condition Distributed", "cluster beijing", "cluster hangzhou"},
		},
		{
			"a cluster needs time", example(4, withCluster(0, false, "the PVC m is not bound yet", full), withCluster(1, true, "", full), withCondition("Ready", "Incomplete", "")), diagnosis.StateWaiting,
			"Pods cannot use it yet in beijing: the PVC m is not bound yet.", "", []string{"cluster beijing"},
		},
		{
			"nodes fail", example(4, withCluster(1, true, "", v1alpha1.NodesStatus{Wanted: 3, OnDisk: 1, InMemory: 1, Failed: 2, Failures: []v1alpha1.NodeFailure{
				{Node: "node-7", Reason: "DiskFull", Message: "16GiB are needed and 3GiB free: free some, or leave the node out"}, {Node: "node-8", Reason: "DiskFull"},
			}})), diagnosis.StateHeld,
			"2 of 6 nodes cannot get the model: node-7 has DiskFull: 16GiB are needed and 3GiB free: free some, or leave the node out. 1 other node fails too.", "",
			[]string{"condition Preloaded", "cluster hangzhou", "node node-7", "node node-8"},
		},
		{
			"a node fails without a message", example(4, withCluster(1, true, "", v1alpha1.NodesStatus{Wanted: 3, Failed: 1})), diagnosis.StateHeld,
			"1 of 6 nodes cannot get the model.", "--nodes", []string{"condition Preloaded", "cluster hangzhou"},
		},
		{
			"nodes are downloading it", example(4, withCluster(1, true, "", full)), diagnosis.StateWaiting,
			"3 of 6 nodes have it in memory. The others do not have it yet.", "", []string{"condition Preloaded", "cluster beijing"},
		},
		{
			"nodes are downloading it to disk", example(4, withCluster(1, true, "", v1alpha1.NodesStatus{Wanted: 3, OnDisk: 2}), func(d *v1alpha1.ModelDistribution) {
				d.Spec.Targets.Clusters.PreloadConfig.Tier = v1alpha1.TierDisk
			}), diagnosis.StateWaiting,
			"2 of 6 nodes have it on disk. The others do not have it yet.", "", []string{"condition Preloaded", "cluster beijing", "cluster hangzhou"},
		},
		{
			"failed, with only a condition", example(3, withPhase(v1alpha1.PhaseFailed), withCondition("Distributed", "NoClusters", "no cluster has the label env=prod")), diagnosis.StateHeld,
			"It has failed: Distributed is False NoClusters: no cluster has the label env=prod.", "", []string{"condition Distributed", "condition Preloaded"},
		},
		{
			"deleting, and a cluster is unreachable", example(6, withDeletion("shoal.dev/replicas"), withCluster(0, false, unreachable, full)), diagnosis.StateDeleting,
			"It is being deleted, but cluster beijing still has it: " + unreachable + ". 1 other cluster has it too.", "", []string{"cluster beijing", "cluster hangzhou"},
		},
		{
			"deleting", example(6, withDeletion("shoal.dev/replicas")), diagnosis.StateDeleting,
			"It is being deleted, but is still in beijing, hangzhou.", "", []string{"cluster beijing", "cluster hangzhou"},
		},
		{
			"deleting images", example(6, withDeletion("shoal.dev/images"), withRegistry(1, v1alpha1.RegistryFailed, 0, "deletes are not allowed (405)"), func(d *v1alpha1.ModelDistribution) {
				d.Spec.DeletionPolicy, d.Status.Clusters = v1alpha1.DeletionDelete, nil
			}), diagnosis.StateDeleting,
			"It is being deleted, but the image m.cn-beijing/qwen3-8b:v1 could not be deleted: deletes are not allowed (405).", "spec.deletionPolicy to Retain", []string{"registry m.cn-beijing/qwen3-8b:v1"},
		},
		{
			"deleting, with a finalizer", example(6, withDeletion("shoal.dev/replicas"), func(d *v1alpha1.ModelDistribution) { d.Status.Clusters = nil }), diagnosis.StateDeleting,
			"It is being deleted. Remaining finalizers: shoal.dev/replicas.", "whether the controller runs", nil,
		},
		{
			"everything is done but Ready", example(5), diagnosis.StateWaiting,
			"Its phase is Ready, but its status does not say what is missing.", "controller's log", nil,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := diagnosis.Find(tc.d)
			if f.State != tc.state || f.Summary != tc.summary {
				t.Errorf("%s: %s\nwant %s: %s", f.State, f.Summary, tc.state, tc.summary)
			}
			if (tc.advice == "") != (f.Advice == "") || !strings.Contains(f.Advice, tc.advice) {
				t.Errorf("advice %q, want one with %q", f.Advice, tc.advice)
			}
			var found []string
			for _, l := range f.Evidence {
				found = append(found, l.Kind+" "+l.Name)
			}
			if diff := cmp.Diff(tc.evidence, found); diff != "" {
				t.Errorf("evidence (-want +got):\n%s", diff)
			}
		})
	}
}

func TestExplainPage(t *testing.T) {
	d := bad()
	golden(t, "explain-stale.txt", explanation{Finding: diagnosis.Find(d)}.page())
	d.Generation = 1
	golden(t, "explain-registry.txt", explanation{Finding: diagnosis.Find(d)}.page())
}
