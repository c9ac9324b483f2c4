# Least privilege, on any platform: give this file after the platform's own. See docs/security.md, "Strict clusters".
hub:
  # The hub reads no Secret outside its own namespace, until you name namespaces in hub.secretNamespaces. No Pod can name
  # a model, until you name namespaces in byName.namespaces.
  clusterWide: false
steering:
  # Before Kubernetes 1.36, steering needs a webhook, with which the controller could change every new Pod. On later versions,
  # you can turn it on again: the controller then only labels nodes.
  enabled: false
  # The controller creates no Pods, also after you have turned steering on.
  placeholders: false
fluid:
  # Fluid runs privileged Pods for the objects that the controller would create.
  enabled: false
registry:
  # Only administrators upload folders. Name the groups of other users who should.
  uploadGroups: []
networkPolicy:
  enabled: true
peer:
  containerd:
    # Claims and inline volumes only. Peers get neither containerd's socket, nor the node's /etc and /var/lib.
    enabled: false
  # No peers on control planes. They still tolerate all taints, because nodes with GPUs usually have one.
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
        - matchExpressions:
          - {key: node-role.kubernetes.io/control-plane, operator: DoesNotExist}
          - {key: node-role.kubernetes.io/master, operator: DoesNotExist} # deprecated, so Helm prints a warning
          - {key: node-role.kubernetes.io/etcd, operator: DoesNotExist}
