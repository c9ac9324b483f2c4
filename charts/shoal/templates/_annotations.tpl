{{/* What the annotations shoal.dev/use and shoal.dev/cache have in common. */}}

{{/* The namespaces in which one of them is allowed, as JSON. */}}
{{- define "shoal.annotationNamespaces" -}}
{{ concat (include "shoal.byNameNamespaces" . | fromJsonArray) ((.Values.compileCaches).namespaces | default list) | uniq | toJson }}
{{- end }}

{{/* A CEL expression: the Pod has one that is allowed somewhere. Empty if none is. */}}
{{- define "shoal.hasAnnotation" -}}
{{- $any := list }}
{{- range $name, $allowed := dict "use" (include "shoal.byName" .) "cache" (.Values.compileCaches).namespaces }}
{{- if $allowed }}{{ $any = append $any (printf `object.metadata.?annotations[?"shoal.dev/%s"].hasValue()` $name) }}{{ end }}
{{- end }}
{{- join " || " $any }}
{{- end }}

{{/* Takes the chart, and "byName" or "compileCaches". Returns the namespaces of that section, as JSON. */}}
{{- define "shoal.namespacesOf" -}}
{{- if eq (last .) "byName" }}
{{- include "shoal.byNameNamespaces" (first .) }}
{{- else }}
{{- ((first .).Values.compileCaches).namespaces | default list | toJson }}
{{- end }}
{{- end }}

{{/* Takes the chart, a ClusterRole, and a section of the values. Gives the controller the role in the section's namespaces. */}}
{{- define "shoal.bindForPods" -}}
{{- $chart := first . }}
{{- $role := index . 1 }}
{{- $section := last . }}
{{- $namespaces := include "shoal.namespacesOf" (list $chart $section) | fromJsonArray }}
{{- range list "kube-system" "kube-node-lease" (include "shoal.namespace" $chart) }}
{{- if has . $namespaces }}
{{- fail (printf "\n\n%s.namespaces has %s, whose Pods Shoal never changes: remove it." $section .) }}
{{- end }}
{{- end }}
{{- $all := has "*" $namespaces }}
{{- range $all | ternary (list "*") $namespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if $all }}Cluster{{ end }}RoleBinding
metadata:
  name: {{ $role }}
  {{- if not $all }}
  namespace: {{ . | quote }}
  {{- end }}
  labels: {{- include "shoal.labels" (list $chart "controller") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $chart | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $role }}
subjects: {{- include "shoal.controllerSubject" $chart | nindent 0 }}
{{- end }}
{{- end }}
