package e2e

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/test/cluster"
)

// TestPlatforms installs the chart on clusters that resemble those of users, lets Pods read a model from a registry with
// a private CA, and uninstalls the chart. Each subtest combines several conditions in one cluster.
// Afterwards, containerd's folders, /var/lib and the mounts of each node have to be what they were.
func TestPlatforms(t *testing.T) {
	t.Run("Old", testOldPlatform)
	t.Run("Strict", testStrictPlatform)
	t.Run("IPv6", testIPv6Platform)
	t.Run("GitOps", testGitOpsPlatform)
	t.Run("Steering", func(t *testing.T) { testSteering(t, platformConfig{kubernetes: "1.30", helm: "3.14"}) })
}

// eksConfigPath is containerd's config_path on the nodes of EKS.
const eksConfigPath = "/etc/containerd/certs.d:/etc/docker/certs.d"

// testOldPlatform has the oldest supported programs, and nodes in two zones.
// Peers know their zones, a hub cannot write Shoal's own Secrets, and pulls with private CAs work.
func testOldPlatform(t *testing.T) {
	p := newPlatform(t, platformConfig{
		kubernetes: "1.25", containerd: "1.6", helm: "3.14", nodes: 2,
		Options: cluster.Options{ConfigPath: eksConfigPath},
	})
	first, second := p.cluster.Nodes[0], p.cluster.Nodes[1]
	p.run("kubectl", "label", "node", first.Name, corev1.LabelTopologyZone+"=a")
	p.run("kubectl", "label", "node", second.Name, corev1.LabelTopologyZone+"=b")
	images := p.privateCAImages(first)
	images.pullDirectly("before")
	restored := p.rememberNodes()

	p.install(p.values(nil))
	p.distribute()
	p.readOn(first)
	p.readOn(second)
	// A peer counts bytes as imported only if it knows that their sender is in another zone.
	p.awaitMetric(second, "shoal_peer_imported_bytes_total", 1)
	images.pullWithShoal()
	p.hubWritesOnlyPullSecrets()
	p.hasNoImageVolumes()
	p.steersTo(first, second)

	p.helmUninstall()
	restored()
	images.pullDirectly("after")
}

// strictAdmission has GKE's rule that the system's priority classes need a quota, and enforces the restricted Pod
// Security Standard in all namespaces that have no label for it.
const strictAdmission = `apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: ResourceQuota
  configuration:
    apiVersion: apiserver.config.k8s.io/v1
    kind: ResourceQuotaConfiguration
    limitedResources:
    - resource: pods
      matchScopes:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}
- name: PodSecurity
  configuration:
    apiVersion: pod-security.admission.config.k8s.io/v1
    kind: PodSecurityConfiguration
    defaults: {enforce: restricted, enforce-version: latest}
`

// testStrictPlatform has the rules of strictAdmission, a taint on all nodes, and a node with a read-only
// /etc/containerd. A Job packs the model, so that all of Shoal's workloads meet these rules.
func testStrictPlatform(t *testing.T) {
	p := newPlatform(t, platformConfig{
		kubernetes: "1.30", helm: "3.14", nodes: 2,
		Options: cluster.Options{Admission: strictAdmission, Taint: "dedicated=gpu:NoSchedule"},
	})
	readOnly := p.cluster.Nodes[0]
	// A container could mount a read-only bind mount again as writable, so the file system itself is read-only.
	p.run(readOnly.Inside("/bin/sh", "-ec", `cp -a /etc/containerd /run/containerd-copy
mount -t tmpfs tmpfs /etc/containerd
cp -a /run/containerd-copy/. /etc/containerd
mount -o remount,ro /etc/containerd`)...)
	p.run("kubectl", "label", "namespace", shoalNS, "pod-security.kubernetes.io/enforce=privileged")
	p.refusesPod("PodSecurity", func(pod *corev1.Pod) { pod.Spec.SecurityContext = nil })
	p.refusesPod("insufficient quota", func(pod *corev1.Pod) { pod.Spec.PriorityClassName = "system-node-critical" })
	if taints := p.run("kubectl", "get", "nodes", "--output=jsonpath={..taints[*].key}"); strings.Count(taints, "dedicated") != 2 {
		t.Fatalf("not all nodes have the taint: %s", taints)
	}
	restored := p.rememberNodes()

	tolerant := map[string]any{"tolerations": []corev1.Toleration{{Key: "dedicated", Operator: corev1.TolerationOpExists}}}
	p.install(p.values(map[string]any{
		"controller": tolerant, "tracker": tolerant, "mirror": tolerant, "jobs": tolerant, "uninstall": tolerant,
		"hub":           map[string]any{"reach": p.sample.reach, "packer": "job"},
		"networkPolicy": map[string]any{"enabled": true}, // the network of a test cluster does not enforce them
	}))
	if policies := p.run("kubectl", "--namespace", shoalNS, "get", "networkpolicies", "--output=name"); !strings.Contains(policies, "shoal") {
		t.Errorf("the chart has no NetworkPolicies: %q", policies)
	}
	p.distribute()
	for _, n := range p.cluster.Nodes {
		p.readOn(n)
	}
	p.awaitNodeEvent(readOnly, "read-only file system", "peer.containerd.configure")

	p.helmUninstall()
	restored()
}

// testIPv6Platform has only IPv6 addresses for nodes and Services.
// Peers gossip and exchange pieces.
func testIPv6Platform(t *testing.T) {
	p := newPlatform(t, platformConfig{kubernetes: "1.34", helm: "3.19", nodes: 2, Options: cluster.Options{IPv6: true}})
	restored := p.rememberNodes()

	p.install(p.values(nil))
	addresses := p.run("kubectl", "--namespace", shoalNS, "get", "pods", "--output=jsonpath={..hostIP} {..podIP}")
	for address := range strings.FieldsSeq(addresses) {
		if ip, err := netip.ParseAddr(address); err != nil || !ip.Is6() {
			t.Fatalf("%s is no IPv6 address", address)
		}
	}
	p.distribute()
	for _, n := range p.cluster.Nodes {
		p.readOn(n)
		p.awaitMetric(n, "shoal_gossip_peers", 2)
	}
	p.hasNoImageVolumes() // its feature gate is off
	p.steersTo(p.cluster.Nodes...)
	// Peers listen only on the address of their node.
	p.awaitMetric(p.cluster.Nodes[1], `shoal_peer_received_bytes_total{from="peers"}`, 1)

	p.helmUninstall()
	restored()
}

// testGitOpsPlatform applies what helm template prints, as Argo CD does. Its containerd 2 is configured as on EKS.
// A second rendering has no differences.
func testGitOpsPlatform(t *testing.T) {
	p := newPlatform(t, platformConfig{
		kubernetes: "1.34", helm: "3.19", nodes: 1,
		Options: cluster.Options{ConfigPath: eksConfigPath},
	})
	n := p.cluster.Nodes[0]
	images := p.privateCAImages(n)
	images.pullDirectly("before")
	restored := p.rememberNodes()

	template := fmt.Sprintf("helm template shoal charts/shoal --namespace %s --kube-version 1.34 %s --values %s"+
		" $(kubectl api-versions | sed 's/^/--api-versions=/')", shoalNS, room, p.file(p.values(nil)))
	pipe := func(flags, to string) {
		t.Helper()
		p.run("bash", "-o", "pipefail", "-c", template+" "+flags+" | kubectl "+to+" --filename -")
	}
	pipe("--set=uninstall.enabled=false", "apply --server-side")
	for _, workload := range []string{"deployment/shoal-controller", "daemonset/shoal-peer"} {
		p.run("kubectl", "--namespace", shoalNS, "rollout", "status", workload, "--timeout=5m")
	}
	p.distribute()
	p.readOn(n)
	images.pullWithShoal()
	// Random values in the chart, or fields that Shoal changes, would keep the application out of sync.
	pipe("--set=uninstall.enabled=false", "diff --server-side")

	p.deleteReaders()
	pipe("--show-only templates/uninstall.yaml", "apply")
	p.run("kubectl", "--namespace", shoalNS, "wait", "--for=condition=Complete", "job/shoal-uninstall", "--timeout=3m")
	pipe("", "delete --timeout=3m")
	restored()
	images.pullDirectly("after")
}

// hasNoImageVolumes checks that a model for image volumes is not Ready.
func (p *platform) hasNoImageVolumes() {
	p.t.Helper()
	p.applyModel("as-image", "v1", "volume: ImageVolume")
	p.says("as-image", "Ready", `"status":"False"`, "this cluster has no image volumes")
	p.run("kubectl", "delete", "modeldistribution", "as-image", "--timeout=1m")
}

// hubWritesOnlyPullSecrets checks the rights of another cluster's hub where no admission policy limits them.
func (p *platform) hubWritesOnlyPullSecrets() {
	p.t.Helper()
	for namespace, want := range map[string]string{shoalNS: "no", shoalNS + "-pull": "yes"} {
		out, _ := p.command(within(p.t), "kubectl", "auth", "can-i", "patch", "secret/shoal-ca", "--namespace", namespace,
			"--as=system:serviceaccount:"+shoalNS+":shoal-hub").CombinedOutput() // it fails if the answer is no
		if got := strings.TrimSpace(string(out)); got != want {
			p.t.Errorf("may the hub patch Secrets in %s? got %q, want %q", namespace, got, want)
		}
	}
}

// refusesPod checks that a rule of the cluster is in force: after a change, the API server refuses a reader.
func (p *platform) refusesPod(reason string, change func(*corev1.Pod)) {
	p.t.Helper()
	pod := p.restrictedReader(p.cluster.Nodes[0])
	change(pod)
	_, err := p.client.CoreV1().Pods(pod.Namespace).Create(within(p.t), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err == nil || !strings.Contains(err.Error(), reason) {
		p.t.Fatalf("want a refusal with %q, got %v", reason, err)
	}
}

// awaitNodeEvent waits for an Event of a node that contains all of the words.
func (p *platform) awaitNodeEvent(n *cluster.Node, words ...string) {
	p.t.Helper()
	p.eventually(func(ctx context.Context) error {
		events, err := p.client.CoreV1().Events("").List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.name=" + n.Name})
		if err != nil {
			return err
		}
		for _, e := range events.Items {
			if containsAll(e.Message, words) {
				p.t.Logf("%s: %s: %s", n.Name, e.Reason, e.Message)
				return nil
			}
		}
		return fmt.Errorf("no Event of %s has the words %q", n.Name, words)
	})
}
