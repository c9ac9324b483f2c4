{{- if include "shoal.hasWebhook" . }}
{{- $namespace := include "shoal.namespace" . }}
{{- $steers := eq (include "shoal.steers" .) "webhook" }}
{{- $byName := include "shoal.byNameNamespaces" . | fromJsonArray }}
{{- $mayMount := print "has(object.spec.volumes) && object.spec.volumes.exists(v, has(v.persistentVolumeClaim) || has(v.image)"
  ` || v.?csi.?driver.orValue("") == "csi.shoal.dev")` }}
{{- $use := `?annotations[?"shoal.dev/use"].hasValue()` }}
{{- /*
The controller changes new Pods where the policies of scheduling.yaml cannot, and those with Shoal's annotations.
It writes its certificate into the configuration itself, so the chart has no key and no random value.
*/}}
apiVersion: v1
kind: Service
metadata:
  name: shoal-webhook
  namespace: {{ $namespace }}
  labels: {{- include "shoal.labels" (list . "controller") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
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
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
webhooks:
- name: pods.shoal.dev
  {{- include "shoal.webhookCall" . | nindent 2 }}
  rules:
  - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
  {{- include "shoal.webhookNamespaces" (list . ($steers | ternary (list "*") (include "shoal.annotationNamespaces" . | fromJsonArray))) | nindent 2 }}
  {{- if not (include "shoal.hasAnnotation" .) }}
  objectSelector:
    matchExpressions:
    - {key: shoal.dev/schedule, operator: NotIn, values: [any]}
  {{- end }}
  {{- if include "shoal.hasPolicies" . }}
  matchConditions:
  - name: may-mount-a-model
    expression: {{ list (include "shoal.hasAnnotation" .) (and $steers $mayMount) | compact | join " || " | quote }}
  {{- end }}
{{- if $byName }}
# Entries are called in this order, so the standby gets the Pods that the controller has not admitted. See standby.yaml.
- name: standby.shoal.dev
  admissionReviewVersions: [v1]
  clientConfig:
    {{- include "shoal.webhookService" (list . "standby") | nindent 4 }}
  sideEffects: None
  rules:
  - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
  {{- include "shoal.webhookNamespaces" (list . $byName) | nindent 2 }}
  {{- if include "shoal.hasPolicies" . }}
  failurePolicy: {{ if .Values.byName.enforce }}Fail{{ else }}Ignore{{ end }}
  timeoutSeconds: 5 # it has no cache, and asks the API server about each model
  matchConditions:
  - name: served
    expression: {{ include "shoal.servesNamespace" . | quote }}
  - name: names-a-model
    expression: {{ include "shoal.namesModel" "object.metadata" | quote }}
  - name: not-admitted # a copy of an admitted Pod may have another annotation, or lack the volumes
    expression: >-
      object.metadata.?annotations[?"shoal.dev/admitted"] != object.metadata.?annotations[?"shoal.dev/use"] ||
      !object.spec.?volumes.orValue([]).exists(v, v.?name.orValue("").matches("^use-.*-[0-9a-f]{16}$"))
  {{- else }}
  failurePolicy: Ignore # it hears of all Pods here
  timeoutSeconds: 2
  {{- end }}
# These objects are only checked: workloads for mistakes in the annotation, and claims for the names of its models.
- name: use.shoal.dev
  {{- include "shoal.webhookCall" . | nindent 2 }}
  rules:
  - {apiGroups: [apps], apiVersions: [v1], resources: [deployments, statefulsets, daemonsets], operations: [CREATE, UPDATE], scope: Namespaced}
  - {apiGroups: [batch], apiVersions: [v1], resources: [jobs, cronjobs], operations: [CREATE, UPDATE], scope: Namespaced}
  - {apiGroups: [""], apiVersions: [v1], resources: [persistentvolumeclaims], operations: [CREATE], scope: Namespaced}
  {{- include "shoal.webhookNamespaces" (list . $byName) | nindent 2 }}
  {{- if include "shoal.hasPolicies" . }}
  matchConditions:
  - name: served
    expression: {{ include "shoal.servesNamespace" . | quote }}
  - name: concerns-a-model
    expression: >-
      object.metadata.?name.orValue("").startsWith("use-") || object.metadata.{{ $use }} ||
      object.spec.?template.?metadata.{{ $use }} ||
      object.spec.?jobTemplate.?spec.?template.?metadata.{{ $use }}
  {{- end }}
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
  {{- include "shoal.webhookService" (list . "webhook") | nindent 2 }}
failurePolicy: Ignore # the controller never holds an object up
timeoutSeconds: 2
sideEffects: None
{{- end }}
{{- /* Takes the chart and a list of namespaces, in which "*" stands for all. */ -}}
{{- define "shoal.webhookNamespaces" -}}
namespaceSelector:
  matchExpressions:
  {{- if has "*" (last .) }}
  - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease, {{ include "shoal.namespace" (first .) | quote }}]}
  {{- else }}
  - {key: kubernetes.io/metadata.name, operator: In, values: {{ last . | toJson }}}
  {{- end }}
{{- end }}
