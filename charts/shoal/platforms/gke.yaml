# Google Kubernetes Engine, Standard mode. Autopilot refuses the privileged peers. See docs/platforms.md.
peer:
  # With --ephemeral-storage-local-ssd, containerd's folder is a mount of the local SSDs. Only a folder inside it can share
  # files with containerd. Without such disks, it is on the boot disk.
  dir: /var/lib/containerd/shoal
  # The folder of Shoal 0.2, where the built-in registry may have its images.
  previousDirs: [/mnt/stateful_partition/kube-ephemeral-ssd/shoal]
registry:
  # In GKE, system:authenticated includes every Google account, and a cluster can forbid bindings to it. Name the groups of your users.
  uploadGroups: []
resourceQuota:
  enabled: true
