# Talos Linux. Label Shoal's namespace as privileged first. See docs/platforms.md#clouds-and-distributions.
#
# make e2e-platforms reproduces its read-only /etc/containerd, and its Pod Security.
peer:
  containerd:
    configFile: /etc/cri/containerd.toml
