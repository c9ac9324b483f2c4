{{- /* The file of "shoal mirror --config", and the certificates that it names. */ -}}
{{- define "shoal.upstreams" -}}
{{- $entries := list }}
{{- range $i, $upstream := .Values.mirror.upstreams }}
{{- $entry := omit $upstream "secret" "ca" "clientCertSecret" }}
{{- with $upstream.clientCertSecret }}
{{- $_ := set $entry "clientCert" (printf "/etc/shoal/logins/%s.crt" .) }}
{{- $_ := set $entry "clientKey" (printf "/etc/shoal/logins/%s.key" .) }}
{{- end }}
{{- with $upstream.secret }}
{{- $_ := set $entry "credentials" (printf "/etc/shoal/logins/%s.json" .) }}
{{- end }}
{{- with $upstream.ca }}
{{- $_ := set $entry "ca" (printf "/etc/shoal/upstreams/ca-%d.crt" $i) }}
ca-{{ $i }}.crt: {{ . | quote }}
{{- end }}
{{- $entries = append $entries $entry }}
{{- end }}
config.yaml: |
  {{- dict "upstream" $entries | toYaml | nindent 2 }}
{{- end }}
{{- if and (include "shoal.ownRegion" .) .Values.mirror.upstreams }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: shoal-mirror
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "mirror") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
data: {{- include "shoal.upstreams" . | nindent 2 }}
{{- end }}
