# Azure Kubernetes Service. See docs/platforms.md#clouds-and-distributions.
#
# - If all pools have the kubelet disk type Temporary, set peer.containerd.root=/mnt/aks/containers and
#   peer.dir=/mnt/aks/containers/shoal.
# - To read Azure Blob Storage with a workload identity, see docs/logins.md#cloud-roles.
# - For a fast volume of the built-in registry, set registry.storage.className to a StorageClass of the provisioner
#   disk.csi.azure.com with the parameters {skuName: PremiumV2_LRS, cachingMode: None, DiskIOPSReadWrite: "4000",
#   DiskMBpsReadWrite: "1000"}. The class managed-csi-premium is fast only for large volumes.
# - make e2e-platforms reproduces its tainted nodes.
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
