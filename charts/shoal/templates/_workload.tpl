{{/*
The values that every workload has: placement, resources, environment, labels and so on. Call these templates with
(list $ "component"). After "helm upgrade --reuse-values", any of the values can be missing, so the defaults are here.
*/}}

{{/* The values of a workload, as JSON. */}}
{{- define "shoal.workload" -}}
{{- $given := get (first .).Values (last .) | default dict }}
{{- $classes := dict "peer" "system-node-critical" "controller" "system-cluster-critical" "tracker" "system-cluster-critical" "mirror" "system-cluster-critical" "registry" "system-cluster-critical" "forwarder" "system-cluster-critical" }}
{{- $values := dict "priorityClassName" (get $classes (last .)) }}
{{- if has (last .) (list "registry" "forwarder") }}{{/* they run on the controller's nodes unless they have their own */}}
{{- $values = merge $values (pick ((first .).Values.controller | default dict) "nodeSelector" "tolerations") }}
{{- end }}
{{- if eq (last .) "standby" }}{{/* it runs where the controller may run, but prefers another node */}}
{{- $controller := include "shoal.workload" (list (first .) "controller") | fromJson }}
{{- $values = pick $controller "nodeSelector" "tolerations" "priorityClassName" "podLabels" "podAnnotations" }}
{{- $beside := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "shoal.selector" (list "controller") | fromYaml)) }}
{{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $beside)) }}
{{- $_ := set $values "affinity" (set (pick ($controller.affinity | default dict) "nodeAffinity") "podAntiAffinity" $apart) }}
{{- end }}
{{- range $name, $value := $given }}
{{- $_ := set $values $name $value }}
{{- end }}
{{- if has (last .) (list "uninstall" "placeholders") }}
{{- $values = merge (deepCopy $values) (include "shoal.withoutMesh" . | fromYaml) }}
{{- end }}
{{- toJson $values }}
{{- end }}

{{- define "shoal.workloadAnnotations" -}}
{{- include "shoal.annotations" (list (first .) (include "shoal.workload" . | fromJson).annotations) }}
{{- end }}

{{- define "shoal.accountAnnotations" -}}
{{- $role := dig (last .) "serviceAccountAnnotations" dict ((first .).Values.cloudIdentity | default dict) }}
{{- $own := (include "shoal.workload" . | fromJson).serviceAccountAnnotations | default dict }}
{{- include "shoal.annotations" (list (first .) (merge $own $role)) }}
{{- end }}

{{/* Whether a workload talks to registries, buckets and clouds: "true" or "". */}}
{{- define "shoal.reachesOutside" -}}
{{- if has (last .) (list "controller" "mirror" "jobs") }}true{{ end }}
{{- if and (eq (last .) "registry") (((first .).Values.registry).bucket).url }}true{{ end }}
{{- end }}

{{/* The labels that the user adds to a Pod, as JSON. */}}
{{- define "shoal.extraPodLabels" -}}
{{- $values := (first .).Values }}
{{- $labels := (include "shoal.workload" . | fromJson).podLabels | default dict }}
{{- if include "shoal.reachesOutside" . }}
{{- $labels = merge $labels (($values.cloudIdentity).podLabels | default dict) }}
{{- end }}
{{- merge $labels ($values.commonLabels | default dict) | toJson }}
{{- end }}

{{/*
The labels and annotations of a Pod. Shoal's own win. Call it with (list $ ANNOTATIONS "component").
Cluster Autoscaler removes no node with an emptyDir that is not named in the annotation "safe-to-evict-local-volumes".
*/}}
{{- define "shoal.podMetadata" -}}
{{- $workload := list (first .) (last .) }}
{{- $annotations := index . 1 }}
{{- with include "shoal.accountAnnotations" $workload }}
{{- $_ := set $annotations "shoal.dev/identity" (sha256sum .) }}{{/* a Pod gets its role only when it is created */}}
{{- end }}
{{- with include "shoal.extraCAs" $workload }}
{{- $_ := set $annotations "shoal.dev/extra-cas" (sha256sum .) }}{{/* a program reads them only when it starts */}}
{{- end }}
{{- if has (last .) (list "peer" "controller" "standby") }}
{{- with include "shoal.signaturePolicy" (first .) }}
{{- $_ := set $annotations "shoal.dev/signature-policy" . }}{{/* see _signatures.tpl */}}
{{- end }}
{{- end }}
{{- $labels := include "shoal.selector" $workload | fromYaml }}
{{- if eq (last .) "peer" }}
{{- $labels = merge $labels (include "shoal.gossipLabels" (first .) | fromYaml) }}
{{- end }}
{{- $given := (include "shoal.workload" $workload | fromJson).podAnnotations | default dict }}
{{- /* Velero copies neither caches nor keys. Peers have only folders of their nodes, which it never copies. */}}
{{- with get (dict "controller" "certs,state" "tracker" "state" "mirror" "models" "registry" "certs") (last .) }}
{{- $key := "backup.velero.io/backup-volumes-excludes" }}
{{- $_ := set $annotations $key (print (get $given $key) "," . | splitList "," | compact | uniq | join ",") }}
{{- end -}}
labels: {{- merge $labels (include "shoal.extraPodLabels" $workload | fromJson) | toYaml | nindent 2 }}
{{ include "shoal.annotations" (list (first .) (merge $annotations $given)) }}
{{- end }}

{{/* Where a Pod other than a peer runs. */}}
{{- define "shoal.placement" -}}
{{- $w := include "shoal.workload" . | fromJson }}
{{- $spec := pick $w "affinity" "topologySpreadConstraints" "priorityClassName" }}
{{- $_ := set $spec "nodeSelector" (merge ($w.nodeSelector | default dict) (dict "kubernetes.io/os" "linux")) }}
{{- $_ := set $spec "tolerations" ($w.tolerations | default list) }}
{{- if has (last .) (list "controller" "standby" "forwarder" "tracker" "mirror" "registry") }}
{{- $_ := set $spec "tolerations" (concat (include "shoal.leavesLostNodes" . | fromYamlArray) $spec.tolerations) }}
{{- end }}
{{- range $name, $value := $spec }}
{{- if not $value }}
{{- $_ := unset $spec $name }}
{{- end }}
{{- end }}
{{- toYaml $spec }}
{{- end }}

{{/*
These Pods leave a lost node after ten seconds, and not after five minutes. Kubernetes uses the first toleration that
matches a taint, so they come before a user's toleration of all taints.
*/}}
{{- define "shoal.leavesLostNodes" -}}
- {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
- {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
{{- end }}

{{/* The affinity of the peers: that of the user, and no node on which a peer cannot start. Call it with $. */}}
{{- define "shoal.peerAffinity" -}}
{{- $real := list
  (dict "key" "kubernetes.io/os" "operator" "In" "values" (list "linux"))
  (dict "key" "type" "operator" "NotIn" "values" (list "virtual-kubelet"))
  (dict "key" "eks.amazonaws.com/compute-type" "operator" "NotIn" "values" (list "fargate")) }}
{{- $affinity := .Values.peer.affinity | default dict | deepCopy }}
{{- $terms := dig "nodeAffinity" "requiredDuringSchedulingIgnoredDuringExecution" "nodeSelectorTerms" list $affinity | default (list dict) }}
{{- range $terms }}
{{- $_ := set . "matchExpressions" (concat $real (.matchExpressions | default list)) }}
{{- end }}
{{- mergeOverwrite $affinity (dict "nodeAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" $terms))) | toYaml }}
{{- end }}

{{/* The resources of a container. Call it with (list $ CPU MEMORY "component"), where CPU and MEMORY are the default requests. */}}
{{- define "shoal.resources" -}}
{{- $given := (include "shoal.workload" (list (first .) (last .)) | fromJson).resources | default dict }}
{{- $requests := dict "cpu" (index . 1) "memory" (index . 2) }}
{{- /* A default request may be above the user's limit. Without a request, Kubernetes requests the limit. */}}
{{- range $name, $_ := $given.limits }}
{{- $_ := unset $requests $name }}
{{- end }}
{{- $all := mergeOverwrite ($requests | empty | ternary dict (dict "requests" $requests)) $given -}}
resources: {{- toYaml $all | nindent 2 }}
{{- end }}

{{- define "shoal.extraArgs" -}}
{{- with (include "shoal.workload" . | fromJson).extraArgs }}{{ toYaml . }}{{ end }}
{{- end }}

{{/*
The environment of a container, or "". A variable of the user replaces Shoal's of the same name.
Call it with (list $ VARIABLES "component"), where VARIABLES is a list.
*/}}
{{- define "shoal.env" -}}
{{- $workload := list (first .) (last .) }}
{{- $own := index . 1 }}
{{- $asksRegistries := or (include "shoal.reachesOutside" $workload) (eq (last .) "peer") }}{{/* a peer does if its mirror fails */}}
{{- if and $asksRegistries (ne (last .) "jobs") }}{{/* Jobs inherit the controller's proxy */}}
{{- $own = concat $own (include "shoal.proxyEnv" (first .) | fromYamlArray) }}
{{- end }}
{{- if include "shoal.extraCAs" $workload }}
{{- $own = append $own (dict "name" "SSL_CERT_DIR" "value" "/etc/ssl/certs:/etc/shoal/extra-cas") }}
{{- end }}
{{- $given := (include "shoal.workload" $workload | fromJson).env | default list }}
{{- $replaced := list }}
{{- range $given }}
{{- $replaced = append $replaced .name }}
{{- end }}
{{- $all := list }}
{{- range $own }}
{{- if not (has .name $replaced) }}
{{- $all = append $all . }}
{{- end }}
{{- end }}
{{- with concat $all $given -}}
env: {{- toYaml . | nindent 0 }}
{{- end }}
{{- end }}
