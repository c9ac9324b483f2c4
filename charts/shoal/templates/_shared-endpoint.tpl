{{/* The address of the shared endpoint, or "". Its values are absent after "helm upgrade --reuse-values" from an earlier release. */}}
{{- define "shoal.sharedEndpoint" -}}
{{- if (.Values.sharedEndpoint).enabled }}
{{- $scheme := empty .Values.sharedEndpoint.tlsSecret | ternary "http" "https" }}
{{- .Values.sharedEndpoint.url | default (printf "%s://shoal-endpoint.%s.svc" $scheme (include "shoal.namespace" .)) | trimSuffix "/" }}
{{- end }}
{{- end }}

{{/* The Secret with its certificate, or "". */}}
{{- define "shoal.sharedEndpointSecret" -}}
{{- if include "shoal.sharedEndpoint" . }}{{ .Values.sharedEndpoint.tlsSecret | default "" }}{{ end }}
{{- end }}

{{/* The mirror's flags. Without byName.models, its default is that of the controller. */}}
{{- define "shoal.sharedEndpointArgs" -}}
{{- $byName := .Values.byName | default dict -}}
- --shared-endpoint
- --shared-endpoint-listen=:7084
{{- if .Values.sharedEndpoint.tlsSecret }}
- --shared-endpoint-cert=/etc/shoal/shared-endpoint/tls.crt
- --shared-endpoint-key=/etc/shoal/shared-endpoint/tls.key
{{- end }}
{{- if .Values.sharedEndpoint.plainTokens }}
- --shared-endpoint-plain-tokens
{{- end }}
{{- if hasKey $byName "models" }}
{{- range $byName.models | default (list "") }}{{/* the empty pattern allows nothing */}}
- {{ print "--shared-endpoint-model=" . | quote }}
{{- end }}
{{- end }}
{{- with $byName.huggingFaceEndpoint }}
- --huggingface-endpoint={{ . }}
{{- end }}
{{- with $byName.modelScopeEndpoint }}
- --modelscope-endpoint={{ . }}
{{- end }}
{{- end }}

{{/*
The namespaces of shoal.servesNamespace, as a label selector. That cannot match a prefix, so it lists the namespaces
kube-* of every cluster, and those that this one has while Helm runs.
*/}}
{{- define "shoal.servedNamespacesSelector" -}}
{{- $served := include "shoal.byNameNamespaces" . | fromJsonArray }}
{{- $rule := dict "key" "kubernetes.io/metadata.name" "operator" "In" "values" $served }}
{{- if has "*" $served }}
{{- $others := list "kube-system" "kube-public" "kube-node-lease" (include "shoal.namespace" .) }}
{{- range (lookup "v1" "Namespace" "" "").items }}
{{- if hasPrefix "kube-" .metadata.name }}{{ $others = append $others .metadata.name }}{{ end }}
{{- end }}
{{- range $served }}{{ $others = without $others . }}{{ end }}
{{- $_ := set (set $rule "operator" "NotIn") "values" ($others | uniq | sortAlpha) }}
{{- end }}
{{- dict "matchExpressions" (list $rule) | toJson }}
{{- end }}
