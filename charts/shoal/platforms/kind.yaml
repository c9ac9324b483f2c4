# kind. See docs/platforms.md.
peer:
  # All nodes share the disk and the CPUs of one machine.
  keepFree: 5Gi
  cpu: 50m
