{{/* The port that serves only metrics, or "". The values are absent after `helm upgrade --reuse-values` from an earlier release. */}}
{{- define "shoal.metricsPort" -}}
{{- if (.Values.metrics).enabled }}{{ .Values.metrics.port | default 7078 | int }}{{ end }}
{{- end }}

{{/* Call it with (list $ ADDRESS). */}}
{{- define "shoal.metricsArgs" -}}
{{- with include "shoal.metricsPort" (first .) -}}
- --metrics={{ last $ }}:{{ . }}
{{- end }}
{{- end }}

{{- define "shoal.metricsPorts" -}}
{{- with include "shoal.metricsPort" . -}}
- name: metrics
  containerPort: {{ . }}
{{- end }}
{{- end }}
