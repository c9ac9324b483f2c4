# k3s. See docs/platforms.md.
peer:
  containerd:
    socket: /run/k3s/containerd/containerd.sock
    configFile: /var/lib/rancher/k3s/agent/etc/containerd/config.toml
    root: /var/lib/rancher/k3s/agent/containerd
