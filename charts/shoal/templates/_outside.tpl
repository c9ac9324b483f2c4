{{/*
How Pods reach services outside the cluster: a proxy, and roles of a cloud. After "helm upgrade --reuse-values" from a
release without these values, their groups are missing. So they are read as (.Values.group).name.
*/}}

{{/* The variables for the proxy, or "". Services of the cluster and the clouds' credential services bypass it. */}}
{{- define "shoal.proxyEnv" -}}
{{- with .Values.proxy }}
{{- if or .https .http }}
{{- $cluster := list "localhost" ".svc" ".cluster.local" "$(KUBERNETES_SERVICE_HOST)" }}
{{- $credentials := list "169.254.0.0/16" "fd00:ec2::/64" "100.100.100.200" -}}
env:
- {name: HTTPS_PROXY, value: {{ .https | default "" | quote }}}
- {name: HTTP_PROXY, value: {{ .http | default "" | quote }}}
- {name: NO_PROXY, value: {{ concat $cluster $credentials (.noProxy | default list) | join "," | quote }}}
{{- end }}
{{- end }}
{{- end }}

{{/* The annotations of a ServiceAccount. Call it with (list $ "component"). */}}
{{- define "shoal.accountAnnotations" -}}
{{- with dig (last .) "serviceAccountAnnotations" dict ((first .).Values.cloudIdentity | default dict) -}}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The labels of a Pod that can have a role. Those of the selector win. Call it with (list $ "component"). */}}
{{- define "shoal.podLabels" -}}
{{- merge (include "shoal.selector" . | fromYaml) (((first .).Values.cloudIdentity).podLabels | default dict) | toYaml }}
{{- end }}
