{{- if dig "enabled" true (.Values.uninstall | default dict) }}
{{- $labels := include "shoal.labels" (list . "uninstall") }}
{{- /*
With the permission to change the DaemonSet of the peers, an account could get root access to all nodes. So this account and its
roles are hooks, too: Helm creates them before the Job, and deletes them after it.
*/}}
{{- $hook := "helm.sh/hook: pre-delete\nhelm.sh/hook-weight: \"-1\"\nhelm.sh/hook-delete-policy: before-hook-creation,hook-succeeded" }}
# "helm uninstall" first runs this Job, which restores the nodes and prints what it did.
apiVersion: batch/v1
kind: Job
metadata:
  name: shoal-uninstall
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed # Helm 3.18 and later print the log
    {{- with (.Values.uninstall).annotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  backoffLimit: 2
  template:
    metadata:
      {{- include "shoal.podMetadata" (list . dict "uninstall") | nindent 6 }}
    spec:
      serviceAccountName: shoal-uninstall
      restartPolicy: Never
      {{- include "shoal.placement" (list . "uninstall") | nindent 6 }}
      {{- include "shoal.pullSecrets" . | nindent 6 }}
      {{- include "shoal.restrictedPod" . | nindent 6 }}
      containers:
      - name: uninstall
        {{- include "shoal.container" . | nindent 8 }}
        {{- include "shoal.restrictedContainer" . | nindent 8 }}
        args:
        - uninstall
        - --namespace={{ include "shoal.namespace" . }}
        - --keep-crds={{ .Values.crds.keep }}
        {{- if .Values.peer.keepModels }}
        - --keep-models
        {{- end }}
        {{- include "shoal.extraArgs" (list . "uninstall") | nindent 8 }}
        {{- include "shoal.env" (list . (include "shoal.releaseEnv" . | fromYamlArray) "uninstall") | nindent 8 }}
        {{- include "shoal.resources" (list . "50m" "64Mi" "uninstall") | nindent 8 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal-uninstall
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  annotations: {{- $hook | nindent 4 }}
    {{- with (.Values.uninstall).serviceAccountAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
---
# The Job stops the controller and the built-in registry, and lets the peers restore their nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shoal-uninstall
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  annotations: {{- $hook | nindent 4 }}
rules:
- apiGroups: [apps]
  resources: [deployments]
  resourceNames: [shoal-controller]
  verbs: [patch]
- apiGroups: [apps]
  resources: [statefulsets]
  resourceNames: [shoal-registry]
  verbs: [patch]
- apiGroups: [apps]
  resources: [daemonsets]
  resourceNames: [shoal-peer]
  verbs: [get, patch]
- apiGroups: [""]
  resources: [pods]
  verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shoal-uninstall
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  annotations: {{- $hook | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: shoal-uninstall
subjects: {{- include "shoal.uninstallSubject" . | nindent 0 }}
---
# Removes the controller's finalizers. Without the controller, these objects could not be deleted.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-uninstall
  labels: {{- $labels | nindent 4 }}
  annotations: {{- $hook | nindent 4 }}
rules:
- apiGroups: [ack.alibabacloud.com]
  resources: [modeldistributions]
  verbs: [get, list, patch]
- apiGroups: [shoal.dev]
  resources: [modelreplicas]
  verbs: [get, list, patch]
# Writes into their status that Shoal is gone.
- apiGroups: [ack.alibabacloud.com, shoal.dev]
  resources: [modeldistributions/status, modelreplicas/status]
  verbs: [patch]
# Finds Pods that have models mounted. They could not be deleted without the driver.
- apiGroups: [""]
  resources: [persistentvolumes, pods]
  verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: shoal-uninstall
  labels: {{- $labels | nindent 4 }}
  annotations: {{- $hook | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: shoal-uninstall
subjects: {{- include "shoal.uninstallSubject" . | nindent 0 }}
{{- end }}
{{- /* A refusal prints the command that makes the release usable again. */}}
{{- define "shoal.releaseEnv" -}}
- {name: SHOAL_HELM_RELEASE, value: {{ .Release.Name | quote }}}
- {name: SHOAL_HELM_NAMESPACE, value: {{ .Release.Namespace | quote }}}
- {name: SHOAL_HELM_REVISION, value: {{ .Release.Revision | quote }}}
{{- end }}
{{- define "shoal.uninstallSubject" -}}
- kind: ServiceAccount
  name: shoal-uninstall
  namespace: {{ include "shoal.namespace" . }}
{{- end }}
