# Amazon Elastic Kubernetes Service, with Amazon Linux. See docs/platforms.md#clouds-and-distributions.
#
# - If containerd is not on the local disks, as with the strategy Mount, set peer.dir to a folder on them.
# - Fargate's nodes get no peer, and their Pods cannot mount models. Bottlerocket was not checked.
# - With an overlay network such as Calico's or Cilium's, the API server cannot reach Pods: set forwarder.enabled=true. See
#   docs/cluster-rules.md.
# - For a fast volume of the built-in registry, set registry.storage.className to a StorageClass of the provisioner
#   ebs.csi.aws.com with the parameters {type: gp3, iops: "4000", throughput: "1000"}. Without them, gp3 writes 125 MiB/s.
# - make e2e-platforms reproduces its two folders in config_path.
peer:
  # With instance.localStorage.strategy RAID0, containerd's folder is a mount of the local NVMe disks. Only a folder inside it
  # can share files with containerd. Without such disks, it is on the system disk of 20 GiB.
  dir: /var/lib/containerd/shoal
  # The folder of Shoal 0.2, where the built-in registry may have its images.
  previousDirs: [/mnt/k8s-disks/0/shoal]
