# kind. See docs/platforms.md#clouds-and-distributions.
#
# Before containerd 2.2, set config_path with containerdConfigPatches if ordinary images should use Shoal.
peer:
  # All nodes share the disk and the CPUs of one machine.
  keepFree: 5Gi
  cpu: 50m
