package cluster

import (
	"context"
	"fmt"
	"strings"
)

// configure writes the configuration of containerd, CNI and the kubelet.
func (n *Node) configure(ctx context.Context) error {
	c, w := n.cluster, n.cluster.world
	containerd, kubelet := containerdConfig, kubeletConfig
	if c.containerd.before(2, 0) {
		containerd = containerd1Config
	}
	if !c.options.VerifyPulls && !c.kubernetes.before(1, 35) { // earlier kubelets refuse this setting, and never verify
		kubelet += "imagePullCredentialsVerificationPolicy: NeverVerify\n"
	}
	ranges, routes := fmt.Sprintf(`[{"subnet": %q}]`, n.podCIDR), `{"dst": "0.0.0.0/0"}`
	if c.options.IPv6 { // the kubelet puts the address of the node's family first
		ranges += fmt.Sprintf(`, [{"subnet": %q}]`, ipv6(n.podCIDR))
		routes += `, {"dst": "::/0"}`
	}
	values := strings.NewReplacer(
		"{runc}", w.runc, "{cni}", w.tool("cni"), "{pause}", pauseReference, "{registries}", c.options.configPath(),
		"{ranges}", ranges, "{routes}", routes,
		"{ip}", n.IP, "{dns}", c.options.address(dnsIP), "{domain}", domain, "{group}", "/"+n.podsGroup(),
	)
	for name, text := range map[string]string{
		containerdFile:                    containerd,
		"/etc/cni/net.d/10-pods.conflist": cniConfig,
		kubeletFile:                       kubelet,
	} {
		if err := n.WriteFile(ctx, name, values.Replace(text)); err != nil {
			return err
		}
	}
	return nil
}

// Configuration files on the node.
const (
	containerdFile = "/etc/containerd/config.toml"
	kubeletFile    = "/etc/kubernetes/kubelet.yaml"
)

const containerdConfig = `version = 3
[plugins.'io.containerd.cri.v1.images']
  snapshotter = 'overlayfs'
  [plugins.'io.containerd.cri.v1.images'.pinned_images]
    sandbox = '{pause}'
  [plugins.'io.containerd.cri.v1.images'.registry]
    config_path = '{registries}'
[plugins.'io.containerd.cri.v1.runtime']
  restrict_oom_score_adj = true # root here may not have CAP_SYS_RESOURCE
  netns_mounts_under_state_dir = true # so that they end with the node
  [plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc]
    runtime_type = 'io.containerd.runc.v2'
    [plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]
      BinaryName = '{runc}'
      SystemdCgroup = false
  [plugins.'io.containerd.cri.v1.runtime'.cni]
    bin_dirs = ['{cni}']
    conf_dir = '/etc/cni/net.d'
`

// containerd1Config is the same for containerd 1.x.
const containerd1Config = `version = 2
[plugins.'io.containerd.grpc.v1.cri']
  sandbox_image = '{pause}'
  restrict_oom_score_adj = true
  netns_mounts_under_state_dir = true
  [plugins.'io.containerd.grpc.v1.cri'.registry]
    config_path = '{registries}'
  [plugins.'io.containerd.grpc.v1.cri'.containerd.runtimes.runc]
    runtime_type = 'io.containerd.runc.v2'
    [plugins.'io.containerd.grpc.v1.cri'.containerd.runtimes.runc.options]
      BinaryName = '{runc}'
      SystemdCgroup = false
  [plugins.'io.containerd.grpc.v1.cri'.cni]
    bin_dir = '{cni}'
    conf_dir = '/etc/cni/net.d'
`

const cniConfig = `{"cniVersion": "1.0.0", "name": "pods", "plugins": [{
  "type": "bridge", "bridge": "cni0", "isGateway": true, "ipMasq": false, "hairpinMode": true,
  "ipam": {"type": "host-local", "ranges": [{ranges}], "routes": [{routes}]}
}]}
`

// kubeletConfig makes the kubelet ignore how full the disk is, because the disk belongs to this machine.
const kubeletConfig = `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: "{ip}"
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
cgroupDriver: cgroupfs
cgroupRoot: {group}
failCgroupV1: false
failSwapOn: false
enforceNodeAllocatable: []
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: "1Mi", nodefs.available: "0%", imagefs.available: "0%", nodefs.inodesFree: "0%", imagefs.inodesFree: "0%"}
resolvConf: ""
clusterDNS: ["{dns}"]
clusterDomain: {domain}
syncFrequency: 5s
nodeStatusUpdateFrequency: 2s
shutdownGracePeriod: 0s
`
