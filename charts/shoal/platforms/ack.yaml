# Alibaba Cloud Container Service for Kubernetes. See docs/platforms.md#clouds-and-distributions.
#
# - Virtual nodes get no peer.
# - For a fast volume of the built-in registry, set registry.storage.className to a StorageClass of the provisioner
#   diskplugin.csi.alibabacloud.com with the parameters {type: cloud_essd, performanceLevel: PL2}. Such a disk writes up
#   to 750 MB/s, and its rate grows with its size: set registry.storage.initialSize to 1300Gi or more.
# - make e2e-platforms reproduces its containerd 1.6.
peer:
  # containerd's folder is a mount of the node pool's data disk. Only a folder inside it can share files with containerd.
  # Without a data disk, it is on the system disk.
  dir: /var/lib/containerd/shoal
  # The folder of Shoal 0.2, where the built-in registry may have its images.
  previousDirs: [/var/lib/container/shoal]
