# Azure Kubernetes Service. See docs/platforms.md.
controller:
  # The system node pool may be the only one that always has nodes.
  tolerations: &system
  - {key: CriticalAddonsOnly, operator: Exists}
tracker:
  tolerations: *system
mirror:
  tolerations: *system
uninstall:
  tolerations: *system
