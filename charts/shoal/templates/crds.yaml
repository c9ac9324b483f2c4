{{- /*
Helm never upgrades the folder crds/ of a chart, so the CustomResourceDefinitions are templates. The hub needs
ModelDistribution, the built-in registry RetainedImage, and a member ModelReplica and ModelDelivery.
*/ -}}
{{- if .Values.crds.enabled }}
{{- range $path, $text := .Files.Glob "files/crds/*.yaml" }}
{{- $crd := fromYaml (toString $text) }}
{{- if or (and (include "shoal.runsHub" $) (eq $crd.spec.names.kind "ModelDistribution")) (and (include "shoal.hasRegistry" $) (eq $crd.spec.names.kind "RetainedImage")) (and $.Values.member.enabled (has $crd.spec.names.kind (list "ModelReplica" "ModelDelivery"))) }}
{{- with lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $crd.metadata.name }}
{{- if not (or (eq (dig "labels" "app.kubernetes.io/part-of" "" .metadata) "shoal") (include "shoal.isFirstCRD" .)) }}
{{- fail (printf "\n\nThe cluster already has a CustomResourceDefinition %s, which belongs to another product. Shoal does not replace it. Install the hub in another cluster, and make this one a member with --set hub.enabled=false. It cannot use byName.registry." .metadata.name) }}
{{- end }}
{{- end }}
{{- $_ := set $crd.metadata "labels" (merge (fromYaml (include "shoal.labels" (list $ "api"))) ($crd.metadata.labels | default dict)) }}
{{- $_ := merge $crd.metadata.annotations ($.Values.commonAnnotations | default dict) }}
{{- if $.Values.crds.keep }}
{{- $_ := set $crd.metadata.annotations "helm.sh/resource-policy" "keep" }}
{{- end }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
{{- end }}
