{{- if eq (include "shoal.steers" .) "webhook" }}
{{- $namespace := include "shoal.namespace" . }}
{{- /*
The controller changes new Pods where the policies of scheduling.yaml cannot. It writes its certificate into the configuration
itself, so the chart has no key and no random value.
*/}}
apiVersion: v1
kind: Service
metadata:
  name: shoal-webhook
  namespace: {{ $namespace }}
  labels: {{- include "shoal.labels" (list . "controller") | nindent 4 }}
spec:
  selector: {{- include "shoal.selector" (list . "controller") | nindent 4 }}
  ports:
  - name: https
    port: 443
    targetPort: webhook
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: shoal-steering
  labels: {{- include "shoal.labels" (list . "controller") | nindent 4 }}
webhooks:
- name: pods.shoal.dev
  {{- include "shoal.webhookCall" . | nindent 2 }}
  rules:
  - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
  namespaceSelector:
    matchExpressions:
    - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease, {{ $namespace | quote }}]}
  objectSelector:
    matchExpressions:
    - {key: shoal.dev/schedule, operator: NotIn, values: [any]}
  {{- if include "shoal.hasPolicies" . }}
  matchConditions:
  - name: may-mount-a-model
    expression: has(object.spec.volumes) && object.spec.volumes.exists(v, has(v.persistentVolumeClaim) || has(v.image))
  {{- end }}
# With a dry run of such a ConfigMap, the controller checks that the API server reaches it.
- name: probe.shoal.dev
  {{- include "shoal.webhookCall" . | nindent 2 }}
  rules:
  - {apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: [CREATE], scope: Namespaced}
  namespaceSelector:
    matchLabels: {kubernetes.io/metadata.name: {{ $namespace | quote }}}
  objectSelector:
    matchLabels: {shoal.dev/probe: "true"}
{{- end }}
{{- define "shoal.webhookCall" -}}
admissionReviewVersions: [v1]
clientConfig:
  service: {namespace: {{ include "shoal.namespace" . | quote }}, name: shoal-webhook}
failurePolicy: Ignore # while the controller is down, Pods are created as they are
timeoutSeconds: 2
sideEffects: None
{{- end }}
