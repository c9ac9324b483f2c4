{{/*
The folders that were peer.dir earlier, the latest first, as a JSON array: those of the peers that the cluster has, and
peer.previousDirs. The list only grows, because the built-in registry may have its images in any of them.
*/}}
{{- define "shoal.previousDirs" -}}
{{- $dirs := list }}
{{- with lookup "apps/v1" "DaemonSet" (include "shoal.namespace" .) "shoal-peer" }}
{{- range (first .spec.template.spec.containers).args }}
{{- if hasPrefix "--previous-dir=" . }}
{{- $dirs = append $dirs (trimPrefix "--previous-dir=" .) }}
{{- else if and (hasPrefix "--dir=" .) (ne . (print "--dir=" $.Values.peer.dir)) }}
{{- if include "shoal.peerHasRunWith" (list $ .) }}
{{- $dirs = prepend $dirs (trimPrefix "--dir=" .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- without (concat $dirs (.Values.peer.previousDirs | default list) | uniq) .Values.peer.dir | toJson }}
{{- end }}

{{/*
Whether a peer with an argument has got a container: "true" or "". A folder that nodes cannot mount, such as a read-only one,
must not become a previous folder: the corrected peers could not start either. Call it with (list $ ARGUMENT).
*/}}
{{- define "shoal.peerHasRunWith" -}}
{{- $found := "" }}
{{- range (lookup "v1" "Pod" (include "shoal.namespace" (first .)) "").items }}
{{- if has (last $) ((first .spec.containers).args | default list) }}
{{- range .status.containerStatuses }}
{{- if .containerID }}{{ $found = "true" }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- $found }}
{{- end }}
