package doctor

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/testkit/authoritytest"
	"github.com/shoal-project/shoal/tracker/wire"
)

func linuxNode(name, zone string) corev1.Node {
	n := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelOSStable: "linux", corev1.LabelTopologyZone: zone}}}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}}
	return n
}

// healthy returns the facts of an installation with one node and one model.
func healthy(t *testing.T) *facts {
	t.Helper()
	ca, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	f := &facts{now: time.Now(), kubernetes: "v1.36.1-eks-1"}
	f.nodes.value, f.authorities.value = []corev1.Node{linuxNode("n1", "")}, ca.CertPEM()
	f.kinds.value = map[string]bool{"modeldistributions": true, "modelreplicas": true, "modeldeliveries": true, "retainedimages": true}
	f.objects.value = map[string]bool{driverPath: true, policyPath: true}
	f.workloads = []workload{
		{name: controllerName, wanted: 1, ready: 1, args: []string{"--tracker=https://t:1", "--steer-pods", "--cluster-name=own"}},
		{name: peerName, wanted: 1, ready: 1, args: []string{"--containerd-config=auto", "--gossip=:1"}},
	}
	peer := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{componentLabel: "peer"}}, Spec: corev1.PodSpec{NodeName: "n1"}}
	peer.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	f.pods.value = []corev1.Pod{peer}
	f.fleet.value = nodeview.Fleet{Version: "v2", Clusters: []nodeview.Cluster{{Name: "own", Own: true, NodesReply: wire.NodesReply{
		Version: "v2", Settled: true, Models: []wire.ModelUse{{Name: "default.m", Bytes: 2 << 30}},
		Nodes: []wire.NodeState{{Name: "n1", Version: "v2", Places: "D", Disk: wire.Disk{Size: 8 << 30, Room: 1 << 30}}},
	}}}}
	return f
}

// addAnnotated adds an admitted Pod that is Pending. limit is the message of its Event ModelOverLimit.
func addAnnotated(t *testing.T, f *facts, limit string) *corev1.Pod {
	t.Helper()
	pods := []corev1.Pod{{Status: corev1.PodStatus{Phase: corev1.PodPending}}}
	pod := &pods[0]
	pod.ObjectMeta = metav1.ObjectMeta{Namespace: "default", Name: "p", UID: "p", Annotations: map[string]string{modeluse.Annotation: "hf://o/a"}}
	if _, err := modeluse.Inject(&pod.Spec, []modeluse.Model{{Kind: modeluse.HuggingFace, Name: "o/a"}}); err != nil {
		t.Fatal(err)
	}
	f.annotated.value, f.limits = pods, map[types.UID]string{"p": limit}
	return pod
}

// TestJudge has the faults that TestDoctor of package e2e does not inject.
func TestJudge(t *testing.T) {
	node := func(f *facts) *wire.NodeState { return &f.fleet.value.Clusters[0].Nodes[0] }
	for name, tc := range map[string]struct {
		change func(*facts)
		want   string // the beginning of a finding that is not OK; "" if all are
	}{
		"healthy":        {func(*facts) {}, ""},
		"old Kubernetes": {func(f *facts) { f.kubernetes = "v1.24.17" }, "error cluster: Kubernetes v1.24.17 is too old"},
		"an old peer":    {func(f *facts) { node(f).Version = "" }, "warning versions: the components are of different releases: an earlier release (n1); v2 ("},
		"another program": {
			func(f *facts) {
				f.fleet.value.Version, f.fleet.value.Clusters[0].Version, node(f).Version = "v3", "v3", "v3"
			},
			"warning versions: this program is v2, and the cluster runs v3",
		},
		"an expired authority": {func(f *facts) { f.now = f.now.AddDate(20, 0, 0) }, "error certificates: the certificate authority in the ConfigMap shoal-ca has expired"},
		"an expired authority signs": {
			func(f *facts) {
				expired, _ := authoritytest.Until(t, f.now.Add(-time.Hour))
				f.authorities.value = append(expired, f.authorities.value...)
			}, "error certificates: the certificate authority that signs has expired",
		},
		"an expired authority was replaced": {
			func(f *facts) {
				expired, _ := authoritytest.Until(t, f.now.Add(-time.Hour))
				f.authorities.value = append(f.authorities.value, expired...)
			}, "",
		},
		"no policy beside a webhook for annotations": {
			func(f *facts) {
				withFlags(0, "--webhook=:10250")(f)
				f.objects.value[webhookPath], f.objects.value[policyPath] = true, false
			}, "warning steering: the MutatingAdmissionPolicyBinding",
		},
		"no authority": {func(f *facts) { f.authorities.value = nil }, "error certificates: the controller has not written"},
		"a certificate that is not renewed": {
			func(f *facts) {
				node(f).Problems = []wire.Problem{{Reason: wire.ProblemCertificate, Message: "it ends"}}
			}, "warning certificates: n1: it ends",
		},
		"a Pod without room": {
			func(f *facts) {
				node(f).Problems = []wire.Problem{{Reason: "NoRoom", Message: "free 1GiB", Model: "default.m", Pods: "default/p"}}
			}, "error disks: n1: free 1GiB",
		},
		"a Pod with an inline volume is stuck for a new reason": {
			func(f *facts) { node(f).Problems = []wire.Problem{{Reason: "New", Message: "why", Pods: "default/p"}} }, "error models: n1: why",
		},
		"a Pod runs with an unsigned model": {
			func(f *facts) {
				node(f).Problems = []wire.Problem{{Reason: "RunsUnsigned", Message: "sign it", Pods: "default/p"}}
			}, "warning models: n1: sign it",
		},
		"an unsigned model is not preloaded": {
			func(f *facts) {
				node(f).Problems = []wire.Problem{{Reason: "NotSigned", Message: "sign it"}}
			}, "error models: n1: sign it",
		},
		"a peer without the tracker": {func(f *facts) { node(f).Silent = true }, "error ports: n1: the peer runs, but does not reach the tracker"},
		"a model that fits nowhere":  {func(f *facts) { node(f).Places = "-" }, "warning disks: no node has room for default.m (2GiB)"},
		"a full disk":                {func(f *facts) { node(f).Disk.Room = -1 }, "warning disks: n1: no room for another model"},
		"a mirror without a login": {
			func(f *facts) { f.fleet.value.Clusters[0].Models[0].MirrorError = "401" }, "error registries: the mirror cannot read default.m: 401",
		},
		"refused Pods": {
			func(f *facts) { f.workloads[1].ready, f.workloads[1].refusal, f.pods.value = 0, "no quota", nil },
			"error components: shoal-peer has 0 of 1 Pods ready: no quota",
		},
		"admission is down":    {func(f *facts) { f.admissionDown.value = true }, "error models: admission is down"},
		"a Pod with its model": {func(f *facts) { addAnnotated(t, f, "") }, ""},
		"a Pod that missed admission": {
			func(f *facts) { addAnnotated(t, f, "").Spec.Volumes = nil }, "error models: default/p: the Pod lacks the models",
		},
		"such a Pod that is ready": {
			func(f *facts) {
				pod := addAnnotated(t, f, "")
				pod.Spec.Volumes, pod.Status = nil, f.pods.value[0].Status
			}, "warning models: default/p: the Pod lacks the models",
		},
		"a Pod over a limit": {func(f *facts) { addAnnotated(t, f, "run helm") }, "error models: default/p: run helm"},
		"a limit that was raised": {
			func(f *facts) {
				d := &v1alpha1.ModelDistribution{}
				d.Namespace, d.Name = "default", addAnnotated(t, f, "run helm").Spec.Volumes[0].Name
				d.Spec.MaxBytes, d.Status.NeededBytes = new(int64(9)), 9
				f.distributions.value = append(f.distributions.value, d)
			}, "",
		},
		"no peers":   {func(f *facts) { f.workloads = f.workloads[:1] }, "error components: shoal-peer is missing"},
		"an old CRD": {func(f *facts) { delete(f.kinds.value, "modeldeliveries") }, "error components: the cluster lacks the CustomResourceDefinition of modeldeliveries"},
		"a kind of volume that the cluster lacks": {
			func(f *facts) {
				d := &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "m"}}
				d.Spec.Targets.Clusters, d.Status.Clusters = &v1alpha1.ClusterTargets{Volume: v1alpha1.VolumeImage}, []v1alpha1.ClusterStatus{{Name: "own"}}
				f.distributions.value = append(f.distributions.value, d)
			},
			"error volumes: ImageVolume: needed by default/m, but this cluster has no image volumes",
		},
		"a member is down": {
			func(f *facts) {
				f.fleet.value.Clusters = append(f.fleet.value.Clusters, nodeview.Cluster{Name: "far", Error: "timeout"})
			},
			"warning components: cluster far: timeout",
		},
		"no right to see nodes":  {func(f *facts) { f.fleet = fact[nodeview.Fleet]{err: nodeview.DeniedError{}} }, "skipped disks: you may not see the nodes"},
		"no right to list them":  {func(f *facts) { f.nodes.err = errors.New("forbidden") }, "skipped cluster: forbidden"},
		"before, without probes": {func(f *facts) { f.workloads = nil }, "skipped ports: add --probe"},
		"before, with another runtime": {
			func(f *facts) {
				f.nodes.value[0].Status.NodeInfo.ContainerRuntimeVersion = "cri-o://1.33"
				f.workloads, f.probes.value = nil, []probe{{node: f.nodes.value[0]}}
			},
			"warning containerd: n1: the container runtime is cri-o://1.33",
		},
	} {
		t.Run(name, func(t *testing.T) {
			values, err := ReadValues(nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			f := healthy(t)
			tc.change(f)
			var found []string
			for _, finding := range judge(&Config{Version: "v2", Values: values}, f).Findings {
				if finding.Level != OK {
					found = append(found, fmt.Sprintf("%s %s: %s", finding.Level, finding.Check, finding.Says))
				}
			}
			if named := slices.ContainsFunc(found, func(s string) bool { return strings.HasPrefix(s, tc.want) }); named != (tc.want != "") {
				t.Errorf("%q, want %q", found, tc.want)
			}
		})
	}
}

func TestChooseNodes(t *testing.T) {
	nodes := []corev1.Node{linuxNode("a1", "a"), linuxNode("a2", "a"), linuxNode("a3", "a"), linuxNode("down", "b"), linuxNode("b1", "b"), linuxNode("windows", "c")}
	nodes[3].Status.Conditions[0].Status, nodes[5].Labels[corev1.LabelOSStable] = corev1.ConditionUnknown, "windows"
	var names []string
	for _, n := range chooseNodes(peerNodes(nodes, &Values{}), 3) {
		names = append(names, n.Name)
	}
	if want := []string{"a1", "b1", "a2"}; !slices.Equal(names, want) {
		t.Errorf("%q, want %q", names, want)
	}
}

// TestUnreachableWebhooks: the advice has the ports of the Pods, and offers the forwarder unless it runs.
func TestUnreachableWebhooks(t *testing.T) {
	down := func(f *facts) { f.admissionDown.value, f.workloads[0].ports = true, map[string]int32{"webhook": 9443} }
	forwarder := func(f *facts) {
		ports := map[string]int32{"webhook": 7080, "standby": 7081}
		f.workloads = append(f.workloads, workload{name: forwarderName, wanted: 2, ready: 2, ports: ports})
	}
	const value = "set forwarder.enabled=true (docs/cluster-rules.md)"
	if out := printed(t, down); !strings.Contains(out, "port 9443 of their Pods") || !strings.Contains(out, value) {
		t.Error(out)
	}
	if out := printed(t, down, forwarder); !strings.Contains(out, "ports 7080 and 7081") || strings.Contains(out, value) {
		t.Error(out)
	}
}
