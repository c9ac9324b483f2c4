# What a hub needs in Karmada, besides the CRD of ModelDeliveries. Apply it to Karmada's API server (docs/karmada.md).
apiVersion: v1
kind: Namespace
metadata:
  name: shoal-system
  labels:
    # Otherwise Karmada could create this namespace in a cluster, and delete it with Shoal when the cluster leaves.
    namespace.karmada.io/skip-auto-propagation: "true"
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal-engine
  namespace: kube-system # Karmada sends nothing of this namespace to clusters, and the hub cannot write to it
---
# The token for the hub's kubeconfig. Deleting this Secret revokes it.
apiVersion: v1
kind: Secret
metadata:
  name: shoal-engine
  namespace: kube-system
  annotations:
    kubernetes.io/service-account.name: shoal-engine
type: kubernetes.io/service-account-token
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-engine
rules:
- apiGroups: [cluster.karmada.io]
  resources: [clusters]
  verbs: [get, list, watch]
- apiGroups: [work.karmada.io]
  resources: [clusterresourcebindings]
  verbs: [list, watch]
- apiGroups: [policy.karmada.io, policy.one.alibabacloud.com]
  resources: [clusterpropagationpolicies]
  verbs: [list, watch, create, delete]
- apiGroups: [shoal.dev]
  resources: [modeldeliveries]
  verbs: [get, list, watch, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: shoal-engine
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: shoal-engine
subjects:
- kind: ServiceAccount
  name: shoal-engine
  namespace: kube-system
---
# The logins for registries. They are in the namespace in which the clusters expect them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-engine-logins
rules:
- apiGroups: [""]
  resources: [secrets]
  verbs: [create, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shoal-engine-logins
  namespace: shoal-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: shoal-engine-logins
subjects:
- kind: ServiceAccount
  name: shoal-engine
  namespace: kube-system
