package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/shoal-project/shoal/test/cluster"
)

// fluidModel is no name that Fluid accepts.
const fluidModel = "qwen2.5-7b"

// criticalNeedsQuota is GKE's rule for the system's priority classes.
var criticalNeedsQuota, _, _ = strings.Cut(strictAdmission, "- name: PodSecurity")

// TestFluid mounts a model through the real controllers and the real CSI plugin of Fluid, in a namespace with quotas.
// Fluid's programs run as processes on the node. GKE's rule for critical Pods applies.
func TestFluid(t *testing.T) {
	if os.Getenv("SHOAL_FLUID") == "" {
		t.Skip("SHOAL_FLUID is not set: run make e2e-fluid")
	}
	t.Run("New", func(t *testing.T) { testFluid(t, platformConfig{}) })
	t.Run("Old", func(t *testing.T) { testFluid(t, platformConfig{kubernetes: "1.25", containerd: "1.6", helm: "3.14"}) })
}

func testFluid(t *testing.T, cfg platformConfig) {
	cfg.nodes, cfg.Admission = 1, criticalNeedsQuota
	p := newPlatform(t, cfg)
	n := p.cluster.Nodes[0]
	p.install(p.values(nil))
	p.createSecrets()
	p.apply(`{apiVersion: v1, kind: ResourceQuota, metadata: {name: storage}, spec: {hard: {requests.storage: 1Gi}}}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: claims}, spec: {limits: [{type: PersistentVolumeClaim, min: {storage: 100Mi}}]}}`)
	p.applyModel(fluidModel, "v1", "volume: Fluid, preloadConfig: {}")
	p.says(fluidModel, "Ready", "NoFluid", "this cluster has no Fluid")

	thin := p.startFluid(n)
	p.upgrade(nil)
	p.await("Ready", fluidModel)
	p.prefers(claim(fluidModel), n.Name)
	if driver := p.run("kubectl", "get", "pv", "default."+fluidModel+".default", "--output=jsonpath={.spec.csi.driver}"); driver != "fuse.csi.fluid.io" {
		t.Fatalf("the claim has a volume of %s", driver)
	}

	// GKE's rule refuses Fluid's Pod. The status says so, and its remedy with a quota works.
	first := p.create(reader("first", "", claim(fluidModel)))
	p.run("kubectl", "wait", "--for=condition=Healthy=false", "modeldistribution/"+fluidModel, "--timeout=2m")
	p.says(fluidModel, "Healthy", "default/first", "Fluid has no Pod on its node", "criticalFusePod=false")
	message := p.replica(fluidModel, `.status.conditions[?(@.type=="Healthy")].message`)
	_, command, found := strings.Cut(message, "See `")
	if !found {
		t.Fatalf("the status names no command: %s", message)
	}
	command, _, _ = strings.Cut(command, "`")
	p.expect(p.run(strings.Fields(command)...), "insufficient quota")
	p.apply(`{apiVersion: v1, kind: ResourceQuota, metadata: {name: critical},
spec: {scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [system-node-critical]}]}}}`)
	p.finishes(p.sample, first) // this Pod stays, and does not delay the deletion

	server := reader("server", "", claim(fluidModel))
	server.Spec.Containers[0].Args = []string{"serve"}
	server = run(t, p.client, server, false)
	p.sample.reads(t, p.client, reader("reader", "", claim(fluidModel)))
	p.run("kubectl", "delete", "pod", "reader")
	p.isSameFile(n, server, fluidModel)

	// A deleted model stays while a Pod uses it. Then nothing is left, not even Fluid's Pod.
	p.run("kubectl", "delete", "modeldistribution", fluidModel, "--wait=false")
	p.says(fluidModel, "VolumesReady", "InUse", "default/server")
	p.run("kubectl", "exec", server.Name, "--", "/testapp", "digests", "/model")
	p.run("kubectl", "delete", "pod", server.Name)
	p.eventually(func(ctx context.Context) error {
		left := p.run("kubectl", "get", "modeldistributions,modelreplicas,datasets,thinruntimes,pv,pvc,pods,daemonsets", "--ignore-not-found", "--output=name")
		if left = strings.TrimSpace(strings.NewReplacer("persistentvolume/shoal-registry", "", "pod/first", "").Replace(left)); left != "" {
			return errors.New("these are left: " + left)
		}
		mounts, err := n.Run(ctx, "cat", "/proc/self/mountinfo")
		if strings.Contains(mounts, "thin-fuse") {
			return errors.New("Fluid's mount is left")
		}
		return err
	})
	p.followFluidValue(n, thin)
	p.helmUninstall()
}

// followFluidValue follows the remedy for a namespace that gets no quota for critical Pods.
func (p *platform) followFluidValue(n *cluster.Node, thin *cluster.Process) {
	const value = "runtime.criticalFusePod=false"
	create := func() *corev1.Pod {
		p.applyModel(fluidModel, "v1", "volume: Fluid, preloadConfig: {}")
		p.await("Ready", fluidModel)
		return p.create(reader("without-quota", "", claim(fluidModel)))
	}
	remove := func() {
		p.run("kubectl", "delete", "pod", "without-quota")
		p.run("kubectl", "delete", "modeldistribution", fluidModel)
	}
	p.run("kubectl", "delete", "pod/first", "resourcequota/critical")
	create()
	user := p.advisee()
	user.Await(value + " and create the model again")

	must(p.t, thin.Stop())
	p.startThinController(n, "--set="+value)
	remove()
	p.finishes(p.sample, create())
	user.AwaitNo(value)
	remove()
}

// isSameFile checks that a running Pod has the node's own copy of a model.
func (p *platform) isSameFile(n *cluster.Node, pod *corev1.Pod, model string) {
	p.t.Helper()
	script := fmt.Sprintf("stat --format=%%d:%%i /var/lib/kubelet/pods/%s/volumes/kubernetes.io~csi/*/mount/%[2]s /var/lib/shoal/models/by-name/default.%[3]s/%[2]s",
		pod.UID, "model-0.safetensors", model)
	if inodes := strings.Fields(p.run(n.Inside("/bin/sh", "-ec", script)...)); len(inodes) != 2 || inodes[0] != inodes[1] {
		p.t.Errorf("the Pod and the node have the inodes %q", inodes)
	}
}

// startFluid installs Fluid's API, and runs its programs on a node, as its chart would in Pods.
// It returns the controller of ThinRuntimes.
func (p *platform) startFluid(n *cluster.Node) *cluster.Process {
	t := p.t
	t.Helper()
	fluid := os.Getenv("SHOAL_FLUID")
	p.run("kubectl", "apply", "--server-side", "--filename", filepath.Join(fluid, "charts/fluid/fluid/crds"))
	p.run("kubectl", "wait", "--for=condition=Established", "crd", "--all")
	p.run("kubectl", "create", "namespace", "fluid-system")
	p.apply(`apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: fuse.csi.fluid.io}
spec: {attachRequired: false, podInfoOnMount: true}`)
	const socket = "/var/lib/kubelet/csi-plugins/fuse.csi.fluid.io/csi.sock"
	p.run(n.Inside("mkdir", "-p", filepath.Dir(socket))...)
	p.run(n.Inside("mount", "--bind", filepath.Join(fluid, "shell"), "/usr/local/bin")...)
	listens := func(context.Context) error {
		_, err := os.Stat(n.Proc("root" + socket))
		return err
	}
	p.startFluidProgram(n, "dataset", nil, "dataset", "start")
	thin := p.startThinController(n)
	p.startFluidProgram(n, "csi", listens, "csi", "start", "--nodeid="+n.Name, "--endpoint=unix://"+socket)
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", n.Proc("root/var/lib/kubelet/plugins_registry/fluid.sock"))
	must(t, err)
	server := grpc.NewServer()
	registration.RegisterRegistrationServer(server, &registrar{driver: "fuse.csi.fluid.io", socket: socket})
	go server.Serve(l)
	t.Cleanup(server.Stop)
	return thin
}

var criticalVariable = regexp.MustCompile(`name: (CRITICAL_FUSE_POD)\s+value: "(\w+)"`)

// startThinController lets Fluid's chart decide, with these flags of Helm, whether Fluid's Pods are critical.
func (p *platform) startThinController(n *cluster.Node, flags ...string) *cluster.Process {
	p.t.Helper()
	deployment := p.run(append([]string{
		"helm", "template", filepath.Join(os.Getenv("SHOAL_FLUID"), "charts/fluid/fluid"),
		"--show-only=templates/controller/thinruntime_controller.yaml",
	}, flags...)...)
	command := []string{"thin", "start"}
	if found := criticalVariable.FindStringSubmatch(deployment); found != nil {
		command = slices.Insert(command, 0, found[1]+"="+found[2])
	}
	return p.startFluidProgram(n, "thin", nil, command...)
}

// startFluidProgram starts a command, which may begin with variables such as NAME=VALUE.
func (p *platform) startFluidProgram(n *cluster.Node, name string, ready func(context.Context) error, command ...string) *cluster.Process {
	t := p.t
	t.Helper()
	fluid := os.Getenv("SHOAL_FLUID")
	env := []string{
		"env", "HOME=" + fluid, "PATH=" + filepath.Join(fluid, "bin") + ":" + os.Getenv("PATH"), "KUBECONFIG=" + p.cluster.Kubeconfig(cluster.Admin),
		"MOUNT_ROOT=/var/lib/runtime-mnt", "KUBELET_ROOTDIR=/var/lib/kubelet", "HELM_DRIVER=configmap",
		"HELM_CACHE_HOME=" + p.home, "HELM_CONFIG_HOME=" + p.home, "HELM_DATA_HOME=" + p.home, "KUBECACHEDIR=" + p.home,
	}
	process, err := n.Start(within(t), "fluid-"+name, ready, slices.Concat(env, command, []string{"--metrics-addr=0"})...)
	must(t, err)
	t.Cleanup(func() {
		if log, _ := os.ReadFile(process.Log); t.Failed() {
			t.Logf("%s:\n%s", process.Name, log[max(0, len(log)-4000):])
		}
	})
	return process
}

// registrar tells the kubelet where a CSI driver listens, like the sidecar node-driver-registrar.
type registrar struct {
	registration.UnimplementedRegistrationServer
	driver, socket string
}

func (r *registrar) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: r.driver, Endpoint: r.socket, SupportedVersions: []string{"1.0.0"}}, nil
}

func (r *registrar) NotifyRegistrationStatus(context.Context, *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	return &registration.RegistrationStatusResponse{}, nil
}
