{{- /* The ServiceAccounts through which packing Jobs get a role. See docs/logins.md#cloud-roles. */ -}}
{{- if include "shoal.packsInJobs" . }}
{{- range without ((.Values.hub.roles).namespaces | default list) "*" }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal-pack
  namespace: {{ . | quote }}
  labels: {{- include "shoal.labels" (list $ "pack") | nindent 4 }}
  {{- include "shoal.accountAnnotations" (list $ "jobs") | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
{{- end }}
