{{- /* What concerns the namespaces of tenants: their roles, and the check that they exist. See docs/tenants.md. */ -}}
{{- $labels := include "shoal.labels" (list . "tenants") }}
# A member has this role too. Its commands then learn that the models are in the hub, instead of being refused.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-model-reader
  labels: {{- $labels | nindent 4 }}
    {{- if dig "aggregateToView" true (.Values.tenants | default dict) }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    {{- end }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
rules:
- apiGroups: [ack.alibabacloud.com]
  resources: [modeldistributions]
  verbs: [get, list, watch]
- apiGroups: [shoal.dev]
  resources: [retainedimages]
  verbs: [get, list, watch]
---
# No limit of byName applies to what this role writes. So the chart binds it to nobody, and adds it to no other role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-model-editor
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
rules:
- apiGroups: [ack.alibabacloud.com]
  resources: [modeldistributions]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [shoal.dev]
  resources: [retainedimages]
  verbs: [get, list, watch, patch]

{{- /*
Without a namespace for one of its objects, Helm fails halfway, and does not say which value names it. Under helm template
and Argo CD, lookup finds nothing, not even kube-system. A parent chart may create the namespaces in the same release.
*/}}
{{- $isSubchart := contains "/charts/" .Template.BasePath }}
{{- if and (not $isSubchart) (lookup "v1" "Namespace" "" "kube-system") }}
{{- $lists := dict }}
{{- range $section := list "byName" "compileCaches" }}
{{- $namespaces := include "shoal.namespacesOf" (list $ $section) | fromJsonArray }}
{{- if not (has "*" $namespaces) }}
{{- $_ := set $lists (print $section ".namespaces") $namespaces }}
{{- end }}
{{- end }}
{{- if include "shoal.runsHub" . }}
{{- $_ := set $lists "hub.secretNamespaces" .Values.hub.secretNamespaces }}
{{- end }}
{{- if include "shoal.packsInJobs" . }}
{{- $_ := set $lists "hub.roles.namespaces" (.Values.hub.roles).namespaces }}
{{- end }}
{{- $problems := list }}
{{- range $value, $namespaces := $lists }}
{{- /* --create-namespace creates that of the release later. */}}
{{- range without ($namespaces | default list) "*" $.Release.Namespace }}
{{- $found := lookup "v1" "Namespace" "" . }}
{{- if not $found }}
{{- $problems = append $problems (printf "%s has %s, which does not exist." $value .) }}
{{- else if $found.metadata.deletionTimestamp }}
{{- $problems = append $problems (printf "%s has %s, which is being deleted." $value .) }}
{{- end }}
{{- end }}
{{- end }}
{{- with $problems }}
{{- fail (printf "\n\n%s\nCreate the namespace with kubectl create namespace, or remove it from the value. Then run this command again. Nothing was changed." (join "\n" .)) }}
{{- end }}
{{- end }}
