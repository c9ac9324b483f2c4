# The account of shoal controller in its own cluster, and the least that it needs there: as a hub, and as a member that
# may be its only one. docs/controller.md says how to use it.
apiVersion: v1
kind: Namespace
metadata:
  name: shoal-system
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal-controller
  namespace: shoal-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-controller
rules:
# The hub: what users want, and how far it is.
- apiGroups: [ack.alibabacloud.com]
  resources: [modeldistributions]
  verbs: [get, list, watch, update]
- apiGroups: [ack.alibabacloud.com]
  resources: [modeldistributions/status]
  verbs: [update]
# The Secrets that ModelDistributions name, one by one: it can neither list nor watch them.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
- apiGroups: [""]
  resources: [namespaces]
  resourceNames: [kube-system]
  verbs: [get]
# The cluster as one of those that get models, and the member's part.
- apiGroups: [shoal.dev]
  resources: [modelreplicas]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [shoal.dev]
  resources: [modelreplicas/status, modelreplicas/finalizers]
  verbs: [update]
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [persistentvolumes, persistentvolumeclaims]
  verbs: [get, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: shoal-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: shoal-controller
subjects:
- kind: ServiceAccount
  name: shoal-controller
  namespace: shoal-system
---
# Its own namespace: the Secrets that describe clusters, pull Secrets, and the lease of --leader-elect.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shoal-controller
  namespace: shoal-system
rules:
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shoal-controller
  namespace: shoal-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: shoal-controller
subjects:
- kind: ServiceAccount
  name: shoal-controller
  namespace: shoal-system
