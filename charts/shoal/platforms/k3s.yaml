# k3s. See docs/platforms.md#clouds-and-distributions.
#
# - Registries that have mirrors in registries.yaml are left alone.
# - Do not set peer.containerd.configPath: k3s may delete that folder when it starts.
peer:
  containerd:
    socket: /run/k3s/containerd/containerd.sock
    configFile: /var/lib/rancher/k3s/agent/etc/containerd/config.toml
    root: /var/lib/rancher/k3s/agent/containerd
