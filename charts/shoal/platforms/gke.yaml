# Google Kubernetes Engine, Standard mode. Autopilot refuses the privileged peers. See docs/platforms.md.
peer:
  # Local SSDs, with --ephemeral-storage-local-ssd. Without them, this folder is on the boot disk.
  dir: /mnt/stateful_partition/kube-ephemeral-ssd/shoal
registry:
  # In GKE, system:authenticated includes every Google account, and a cluster can forbid bindings to it. Name the groups of your users.
  uploadGroups: []
resourceQuota:
  enabled: true
