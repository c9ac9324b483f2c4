{{/*
How Pods reach services outside the cluster: a proxy, and further certificate authorities. After "helm upgrade
--reuse-values" from a release without these values, their groups are missing. So they are read as (.Values.group).name.
*/}}

{{/* The variables for the proxy, or "". Services of the cluster and the clouds' credential services bypass it. */}}
{{- define "shoal.proxyEnv" -}}
{{- with .Values.proxy }}
{{- if or .https .http }}
{{- $cluster := list "localhost" ".svc" ".cluster.local" "$(KUBERNETES_SERVICE_HOST)" }}
{{- $credentials := list "169.254.0.0/16" "fd00:ec2::/64" "100.100.100.200" -}}
- {name: HTTPS_PROXY, value: {{ .https | default "" | quote }}}
- {name: HTTP_PROXY, value: {{ .http | default "" | quote }}}
- {name: NO_PROXY, value: {{ concat $cluster $credentials (.noProxy | default list) | join "," | quote }}}
{{- end }}
{{- end }}
{{- end }}

{{/* The authorities that a workload trusts besides the public ones, in PEM, or "". Call it with (list $ "component"). */}}
{{- define "shoal.extraCAs" -}}
{{- if or (include "shoal.reachesOutside" .) (eq (last .) "peer") }}{{/* a peer with --upstream reads registries */}}
{{- (first .).Values.certificates.extraCAs | default "" }}
{{- end }}
{{- end }}
{{- define "shoal.extraCAsMount" -}}
{{- if .Values.certificates.extraCAs -}}
- name: extra-cas
  mountPath: /etc/shoal/extra-cas
  readOnly: true
{{- end }}
{{- end }}
{{- define "shoal.extraCAsVolume" -}}
{{- if .Values.certificates.extraCAs -}}
- name: extra-cas
  configMap:
    name: shoal-extra-cas
{{- end }}
{{- end }}
