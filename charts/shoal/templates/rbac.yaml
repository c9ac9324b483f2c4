{{- /*
The permissions of the controller. Those of the hub and of the member are included only if this cluster has that role.
*/ -}}
{{- $labels := include "shoal.labels" (list . "controller") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal-controller
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.accountAnnotations" (list . "controller") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-controller
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
rules:
# Check the tokens of Pods that ask for a certificate, and of Jobs that report on packing.
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- if include "shoal.runsHub" . }}
# Hub: read ModelDistributions, and write their finalizers and status.
- apiGroups: [ack.alibabacloud.com]
  resources: [modeldistributions]
  verbs: [get, list, watch, patch]
- apiGroups: [ack.alibabacloud.com]
  resources: [modeldistributions/status]
  verbs: [update, patch]
# The UID of this namespace identifies the hub.
- apiGroups: [""]
  resources: [namespaces]
  resourceNames: [kube-system]
  verbs: [get]
{{- if include "shoal.hasRegistry" . }}
# The images in the built-in registry that have outlasted their ModelDistributions.
- apiGroups: [shoal.dev]
  resources: [retainedimages]
  verbs: [get, list, watch, create, patch, delete]
{{- end }}
{{- if and (include "shoal.hasRegistry" .) (not .Values.member.enabled) }}
# The volume and the node of the built-in registry.
- apiGroups: [""]
  resources: [persistentvolumes, nodes]
  verbs: [get]
{{- end }}
{{- if include "shoal.packsInJobs" . }}
# Packing Jobs. The permission to create them is per namespace, see below.
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, list, watch]
{{- end }}
{{- end }}
{{- if .Values.member.enabled }}
# Member: ModelReplicas, their volumes, and the nodes that have the models.
- apiGroups: [shoal.dev]
  resources: [modelreplicas]
  verbs: [get, list, watch, patch, create, delete]
# What a hub asks for through a fleet engine.
- apiGroups: [shoal.dev]
  resources: [modeldeliveries]
  verbs: [get, list, watch]
- apiGroups: [shoal.dev]
  resources: [modeldeliveries/status]
  verbs: [patch]
- apiGroups: [shoal.dev]
  resources: [modelreplicas/status, modelreplicas/finalizers]
  verbs: [update, patch]
- apiGroups: [""]
  resources: [nodes, namespaces]
  verbs: [get, list, watch]
{{- if .Values.member.createNamespaces }}
# See the policy shoal-namespaces.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [create]
{{- end }}
# Which nodes have the CSI driver.
- apiGroups: [storage.k8s.io]
  resources: [csinodes]
  verbs: [get, list, watch]
# The policy shoal-volumes allows it to change and delete only volumes that Shoal has created.
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, create, patch, delete]
# The status of a model names the Pods that wait for it in vain, and those that still use it after its deletion.
- apiGroups: [""]
  resources: [pods]
  verbs: [list, watch]
{{- if include "shoal.steers" . }}
# New Pods prefer nodes that have their model. The controller writes the names of these nodes on the claim. If
# there are more than 50, it writes those with the most free resources. It labels these nodes; see the policy shoal-nodes.
- apiGroups: [""]
  resources: [nodes]
  verbs: [patch]
# Choose nodes that have the devices of a waiting Pod.
- apiGroups: [resource.k8s.io]
  resources: [deviceclasses, resourceclaims, resourceslices]
  verbs: [list, watch]
{{- end }}
{{- if include "shoal.hasWebhook" . }}
# Tell the API server the certificate of the webhook.
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [shoal-steering]
  verbs: [get, patch]
{{- end }}
{{- if include "shoal.nominates" . }}
# Nominate a node, and remove the scheduling gate; see the policy shoal-pods.
- apiGroups: [""]
  resources: [pods, pods/status]
  verbs: [patch]
{{- end }}
{{- if include "shoal.hasFluid" . }}
# Volumes of Fluid; see the policy shoal-fluid.
- apiGroups: [data.fluid.io]
  resources: [datasets, thinruntimes]
  verbs: [get, list, create, delete]
{{- end }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: shoal-controller
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: shoal-controller
subjects: {{- include "shoal.controllerSubject" . | nindent 0 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shoal-controller
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
rules:
# The keys of the certificate authority, and the authorities that Pods trust.
- apiGroups: [""]
  resources: [secrets, configmaps]
  verbs: [create]
- apiGroups: [""]
  resources: [secrets, configmaps]
  resourceNames: [shoal-ca]
  verbs: [get, list, watch, update, patch]
# Before Kubernetes 1.30, a token does not name the node of its Pod. A member also needs the nodes that should run a peer.
- apiGroups: [""]
  resources: [pods]
  verbs: [get{{ if .Values.member.enabled }}, list, watch{{ end }}]
{{- if .Values.member.enabled }}
# Find out with a dry run whether the cluster has image volumes. A PodTemplate starts nothing.
- apiGroups: [""]
  resources: [podtemplates]
  verbs: [create]
{{- end }}
{{- if include "shoal.hasPlaceholders" . }}
# Ask autoscalers for nodes; see the policy shoal-placeholders.
- apiGroups: [""]
  resources: [podtemplates]
  resourceNames: [shoal-placeholder]
  verbs: [get]
- apiGroups: [""]
  resources: [pods]
  verbs: [create, delete]
- apiGroups: [""]
  resources: [pods/status]
  verbs: [patch]
{{- end }}
{{- if include "shoal.ownRegion" . }}
# Replace a mirror whose node is lost. Kubernetes would wait for that node for ever.
- apiGroups: [""]
  resources: [pods]
  resourceNames:
  {{- range until (int .Values.mirror.replicas) }}
  - shoal-mirror-{{ . }}
  {{- end }}
  verbs: [delete]
{{- if .Values.mirror.storage.size }}
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  resourceNames:
  {{- range until (int .Values.mirror.replicas) }}
  - models-shoal-mirror-{{ . }}
  {{- end }}
  verbs: [get, delete]
{{- end }}
{{- end }}
{{- if include "shoal.hasRegistry" . }}
# Give the built-in registry a volume, and replace its Pod.
- apiGroups: [apps]
  resources: [statefulsets]
  resourceNames: [shoal-registry]
  verbs: [get]
- apiGroups: [""]
  resources: [pods]
  resourceNames: [shoal-registry-0]
  verbs: [delete]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [create]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  resourceNames: [shoal-registry]
  verbs: [get, patch, delete]
{{- end }}
{{- if and .Values.member.enabled (include "shoal.hasPolicies" .) }}
# The Secrets shoal-pull-*, see pull-secrets.yaml.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, delete, patch]
{{- end }}
{{- with .Values.certificates.existingCA }}
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ . }}]
  verbs: [get, list, watch]
{{- end }}
{{- if include "shoal.runsHub" . }}
{{- if and (include "shoal.fleetRegistry" .) (not .Values.byName.registry.workloadIdentity) }}
- apiGroups: [""]
  resources: [secrets]
  resourceNames: {{ list .Values.byName.registry.secret .Values.byName.registry.pullSecret | toJson }}
  verbs: [get]
{{- end }}
{{- if and .Values.hub.enabled (not (include "shoal.engine" .)) }}
# The clusters of the fleet are Secrets, in which the hub renews its tokens.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, list, watch, update]
{{- end }}
# The state of each packing is a ConfigMap, with or without Jobs. RBAC cannot limit this to a prefix of names.
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, list, watch, update, patch, delete]
{{- end }}
# The lease, so that only one controller is active, and an event when another one takes over.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, create, update]
- apiGroups: [""]
  resources: [events]
  verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shoal-controller
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: shoal-controller
subjects: {{- include "shoal.controllerSubject" . | nindent 0 }}
{{- if include "shoal.runsHub" . }}
---
# Permissions in the namespaces of ModelDistributions. The hub can read the Secrets that they name, but cannot list Secrets.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-hub-namespaces
  labels: {{- $labels | nindent 4 }}
  {{- /* With the list, shoal doctor notices a RoleBinding that is gone. */}}
  {{- $listed := dict }}
  {{- with .Values.hub.secretNamespaces }}{{ $listed = dict "shoal.dev/namespaces" (join "," .) }}{{ end }}
  {{- include "shoal.annotations" (list $ $listed) | nindent 2 }}
rules:
- apiGroups: [""]
  resources: [secrets]
  verbs: [get]
{{- if include "shoal.packsInJobs" . }}
- apiGroups: [batch]
  resources: [jobs]
  verbs: [create, delete]
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [create, delete]
# Check whether the Jobs of a namespace can have a role.
- apiGroups: [""]
  resources: [serviceaccounts]
  resourceNames: [shoal-pack]
  verbs: [get]
# Check whether the volume of a source exists.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get]
{{- end }}
{{- range .Values.hub.secretNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shoal-hub-namespaces
  namespace: {{ . }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: shoal-hub-namespaces
subjects: {{- include "shoal.controllerSubject" $ | nindent 0 }}
{{- else }}
{{- if and (dig "clusterWide" true .Values.hub) (not .Values.hub.enabled) }}
{{- /* A member has models only where Pods may name them. */}}
{{- include "shoal.bindForPods" (list . "shoal-hub-namespaces" "byName") }}
{{- else if dig "clusterWide" true .Values.hub }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: shoal-hub-namespaces
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: shoal-hub-namespaces
subjects: {{- include "shoal.controllerSubject" . | nindent 0 }}
{{- end }}
{{- end }}
{{- end }}
{{- define "shoal.controllerSubject" -}}
- kind: ServiceAccount
  name: shoal-controller
  namespace: {{ include "shoal.namespace" . }}
{{- end }}
