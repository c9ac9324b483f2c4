# Amazon Elastic Kubernetes Service, with Amazon Linux. See docs/platforms.md.
peer:
  # Local NVMe disks, with instance.localStorage.strategy RAID0. Without them, this folder is on the system disk of 20 GiB.
  dir: /mnt/k8s-disks/0/shoal
