# Google Kubernetes Engine, Standard mode. Autopilot refuses the privileged peers. See docs/platforms.md#clouds-and-distributions.
#
# - Where GKE configures containerd with registry.mirrors, ordinary images bypass Shoal.
# - Install Fluid with runtime.criticalFusePod=false: GKE refuses the priority class system-node-critical without a
#   quota. Fluid's CSI plugin has to use the kubeconfig /var/lib/kubelet/kubeconfig, and to mount the CA and the program
#   that this file names (https://github.com/fluid-cloudnative/fluid/issues/4203).
# - To read Google Cloud Storage with Workload Identity, see docs/logins.md#cloud-roles.
# - For a fast volume of the built-in registry, set registry.storage.className to a StorageClass of the provisioner
#   pd.csi.storage.gke.io with the parameters {type: hyperdisk-balanced, provisioned-iops-on-create: "4000",
#   provisioned-throughput-on-create: 1000Mi}. On machines without Hyperdisk, use premium-rwo with a large volume.
# - make e2e-platforms reproduces its quota for critical Pods.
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
