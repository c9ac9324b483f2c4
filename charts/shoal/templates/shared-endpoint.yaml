{{- /* The mirrors' second port, which answers for Hugging Face and ModelScope. */ -}}
{{- if include "shoal.sharedEndpoint" . }}
{{- $hasTLS := not (empty .Values.sharedEndpoint.tlsSecret) }}
{{- $url := include "shoal.sharedEndpoint" . }}
{{- if not (include "shoal.ownRegion" .) }}
{{- fail "\n\nsharedEndpoint.enabled needs a mirror in this cluster, which has none with member.enabled=false or region.tracker. Set it in a cluster that runs its own mirrors." }}
{{- end }}
{{- if and $hasTLS (hasPrefix "http://" $url) }}
{{- fail "\n\nsharedEndpoint.url begins with http://, but with sharedEndpoint.tlsSecret the endpoint speaks only TLS: write https://." }}
{{- end }}
{{- if eq (include "shoal.metricsPort" .) "7084" }}
{{- fail "\n\nmetrics.port=7084 is the port of the shared endpoint: use a free one, such as 7078." }}
{{- end }}
{{- $service := printf `shoal-endpoint(\.%s(\.svc(\.cluster\.local\.?)?)?)?` (include "shoal.namespace" .) }}
{{- $host := regexReplaceAll "^https?://|:(80|443)$" $url "" | regexQuoteMeta }}
{{- range $name, $source := pick (.Values.byName | default dict) "huggingFaceEndpoint" "modelScopeEndpoint" }}
{{- if regexMatch (printf "(?i)^(https?://)?(%s|%s)(:80|:443)?/*$" $service $host) $source }}
{{- fail (printf "\n\nbyName.%s=%s is the shared endpoint, which would ask itself. Name the hub that it should read, or leave the value empty." $name $source) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: shoal-endpoint
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "mirror") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  # Each mirror has its own cache, and remembers which files it has sent damaged.
  sessionAffinity: ClientIP
  selector: {{- include "shoal.selector" (list . "mirror") | nindent 4 }}
  ports:
  - name: {{ $hasTLS | ternary "https" "http" }}
    port: {{ $hasTLS | ternary 443 80 }}
    targetPort: shared-endpoint
---
# The endpoint is a way past an egress policy, so this policy does not depend on networkPolicy.enabled.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: shoal-endpoint
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "mirror") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "shoal.selector" (list . "mirror") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
  {{- if include "shoal.byName" . }}
  - ports:
    - {protocol: TCP, port: 7084}
    from:
    - namespaceSelector: {{ include "shoal.servedNamespacesSelector" . }}
  {{- end }}
  {{- if not (.Values.networkPolicy).enabled }}
  - ports: # a policy closes all ports that it does not name. Some networks ignore endPort, so Shoal's own come first
    {{- range list "7071" "7079" (include "shoal.metricsPort" .) | compact }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
    - {protocol: TCP, port: 1, endPort: 7083}
    - {protocol: TCP, port: 7085, endPort: 65535}
    - {protocol: UDP}
  {{- end }}
{{- end }}
