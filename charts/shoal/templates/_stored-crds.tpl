{{/*
Whether a CustomResourceDefinition is one of release 0.0.1: "true" or "". Those have no label, so they are recognized by
the sha256 of their whole schema. Another product's definition of the same name has another one.
*/}}
{{- define "shoal.isFirstCRD" -}}
{{- $known := list
  "381f946765ef7fe99d42774f943f1315d3ec7dbe09b7c6ad018eb0ace04cee35"
  "99c4618f0db66aa603d08ab4ecaa6f43fb8ddfd955c9fe90d4a1dbfcaaa0f720" }}
{{- if eq (len .spec.versions) 1 }}
{{- if has ((first .spec.versions).schema | toJson | sha256sum) $known }}true{{ end }}
{{- end }}
{{- end }}
