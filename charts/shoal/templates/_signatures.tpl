{{/*
How peers, controller and standby get the signature policy, and the hub its key. After "helm upgrade --reuse-values", any of the
values can be missing.

An annotation of the Pod carries the policy, because a hub's controller can rewrite every ConfigMap of this namespace. A change
of the annotation also replaces the Pods, which read the policy only when they start.
*/}}

{{/* The file of --signature-policy, or "". */}}
{{- define "shoal.signaturePolicy" -}}
{{- with (.Values.signatures).rules }}
{{- $policy := dict "rules" . }}
{{- with $.Values.signatures.trustedRoot }}
{{- $_ := set $policy "trustedRoot" . }}
{{- end }}
{{- toYaml $policy }}
{{- end }}
{{- end }}

{{- define "shoal.signaturePolicyArg" -}}
- --signature-policy=/etc/shoal/signatures/policy.yaml
{{- end }}
{{- define "shoal.signaturePolicyMount" -}}
- name: signature-policy
  mountPath: /etc/shoal/signatures
  readOnly: true
{{- end }}
{{- define "shoal.signaturePolicyVolume" -}}
- name: signature-policy
  downwardAPI:
    items:
    - path: policy.yaml
      fieldRef:
        fieldPath: metadata.annotations['shoal.dev/signature-policy']
{{- end }}

{{/* The name of the Secret with which the hub signs, or "". */}}
{{- define "shoal.signingSecret" -}}
{{- ((.Values.signatures).signing).keySecret | default "" }}
{{- end }}
