# Talos Linux. Label Shoal's namespace as privileged first. See docs/platforms.md.
peer:
  containerd:
    configFile: /etc/cri/containerd.toml
