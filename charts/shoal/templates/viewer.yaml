{{- /*
Who may see which node has which model. The controller lists the nodes for tokens of this ServiceAccount, which has no rights
itself. So RBAC decides, and the controller needs no right to act for users. See docs/adr/0023.
*/ -}}
{{- $labels := include "shoal.labels" (list . "viewer") }}
{{- define "shoal.viewerRules" -}}
- apiGroups: [""]
  resources: [serviceaccounts/token]
  resourceNames: [shoal-viewer]
  verbs: [create]
- apiGroups: [""]
  resources: [services/proxy]
  resourceNames: ["https:shoal-controller:7074", "https:shoal-forwarder:7074"]
  verbs: [get]
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal-viewer
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
automountServiceAccountToken: false
---
# For people: all models and all nodes, on a hub also those of its members. The chart binds it to nobody.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-viewer
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
rules:
- apiGroups: [ack.alibabacloud.com]
  resources: [modeldistributions]
  verbs: [get, list, watch]
- apiGroups: [shoal.dev]
  resources: [retainedimages]
  verbs: [get, list, watch]
{{ include "shoal.viewerRules" . }}
{{- if .Values.member.enabled }}
---
# For a hub: only the nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shoal-viewer
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
rules: {{- include "shoal.viewerRules" . | nindent 0 }}
{{- end }}
{{- if include "shoal.hasPolicies" . }}
---
# A token is good for nothing else, and ends ten minutes after its owner has lost the role.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-viewer-tokens
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      resources: [serviceaccounts/token]
      resourceNames: [shoal-viewer]
      operations: [CREATE]
  matchConditions:
  - name: own
    expression: request.namespace == "{{ include "shoal.namespace" . }}"
  validations:
  - expression: object.spec.audiences == ["shoal.dev/nodes"] && object.spec.expirationSeconds <= 600
    message: tokens of shoal-viewer are only for the audience shoal.dev/nodes, and for ten minutes
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-viewer-tokens
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-viewer-tokens
  validationActions: [Deny]
{{- end }}
