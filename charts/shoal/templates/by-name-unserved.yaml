{{- /*
Refuses an annotated Pod where Shoal does not serve it: it would crash, or download another commit. A policy needs no rights,
and works while Shoal is down. A workload only gets a warning, so that it can still be scaled and deleted.
*/ -}}
{{- if and (.Values.byName).enforce (include "shoal.hasPolicies" .) }}
{{- $labels := include "shoal.labels" (list . "policy") }}
{{- $pods := list (dict "apiGroups" (list "") "apiVersions" (list "v1") "resources" (list "pods") "operations" (list "CREATE")) }}
{{- $workloads := list }}
{{- range $group, $resources := dict "apps" (list "deployments" "statefulsets" "daemonsets") "batch" (list "jobs" "cronjobs") }}
{{- $workloads = append $workloads (dict "apiGroups" (list $group) "apiVersions" (list "v1") "resources" $resources "operations" (list "CREATE" "UPDATE")) }}
{{- end }}
{{- $remedy := "use another namespace, or add it to the Helm value byName.namespaces" }}
{{- if has "*" (include "shoal.byNameNamespaces" . | fromJsonArray) }}
{{- $remedy = "use another namespace" }}
{{- else if not (include "shoal.byName" .) }}
{{- $remedy = include "shoal.byNameObstacle" . | default $remedy }}
{{- end }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-unserved
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Ignore # it sees every Pod of the cluster
  matchConstraints:
    resourceRules: {{- concat $pods $workloads | toYaml | nindent 4 }}
  matchConditions:
  - name: not-served
    expression: {{ printf "!(%s)" (include "shoal.servesNamespace" .) | quote }}
  variables:
  - name: owner
    expression: dyn(object).spec.?jobTemplate.orValue(dyn(object))
  - name: pod
    expression: variables.owner.spec.?template.orValue(dyn(object))
  validations:
  - expression: {{ print "!" (include "shoal.namesModel" "variables.pod.?metadata") | quote }}
    messageExpression: >-
      "Shoal does not serve the annotation shoal.dev/use in the namespace " + request.namespace +
      ", so such Pods are refused: {{ $remedy }}"
{{- range $name, $rules := dict "pods" $pods "workloads" $workloads }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-unserved-{{ $name }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-unserved
  validationActions: [{{ eq $name "pods" | ternary "Deny" "Warn" }}]
  matchResources:
    resourceRules: {{- toYaml $rules | nindent 4 }}
{{- end }}
{{- end }}
