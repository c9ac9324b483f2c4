{{/* Not empty if peers gossip. The value is absent after `helm upgrade --reuse-values` from an earlier release. */}}
{{- define "shoal.gossips" -}}
{{- if dig "gossip" "enabled" true .Values.peer }}true{{ end }}
{{- end }}

{{- define "shoal.gossipPort" -}}
{{ dig "gossip" "port" 7076 .Values.peer | int }}
{{- end }}

{{- define "shoal.gossipAPIPort" -}}
{{ dig "gossip" "apiPort" 7075 .Values.peer | int }}
{{- end }}

{{/* The peer's arguments. Its keys come from the controller, and its first contacts from the Service shoal-gossip. */}}
{{- define "shoal.gossipArgs" -}}
{{- if include "shoal.gossips" . -}}
- --gossip=[$(HOST_IP)]:{{ include "shoal.gossipPort" . }}
- --api=[$(HOST_IP)]:{{ include "shoal.gossipAPIPort" . }}
- --join=shoal-gossip.{{ include "shoal.namespace" . }}.svc:{{ include "shoal.gossipPort" . }}
{{- end }}
{{- end }}

{{/* A label of the peer's Pods. During an upgrade, it keeps Pods that do not gossip on this port out of the Service. */}}
{{- define "shoal.gossipLabels" -}}
{{- if include "shoal.gossips" . -}}
shoal.dev/gossip: {{ include "shoal.gossipPort" . | quote }}
{{- end }}
{{- end }}
