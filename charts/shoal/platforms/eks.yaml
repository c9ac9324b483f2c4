# Amazon Elastic Kubernetes Service, with Amazon Linux. See docs/platforms.md.
peer:
  # With instance.localStorage.strategy RAID0, containerd's folder is a mount of the local NVMe disks. Only a folder inside it
  # can share files with containerd. Without such disks, it is on the system disk of 20 GiB.
  dir: /var/lib/containerd/shoal
  # The folder of Shoal 0.2, where the built-in registry may have its images.
  previousDirs: [/mnt/k8s-disks/0/shoal]
