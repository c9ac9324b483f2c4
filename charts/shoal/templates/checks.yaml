{{- /* Wrong values whose message needs a sentence. values.schema.json has the others. */ -}}
{{- with .Values }}
{{- range $name, $addresses := dict "tracker" .region.tracker "mirror" .region.mirror }}
{{- range kindIs "string" $addresses | ternary (compact (list $addresses)) $addresses }}
{{- if not (regexMatch "^https://[^/]+:[0-9]+$" .) }}
{{- fail (printf "\n\nregion.%s=%s is not an address: use https://HOST:PORT." $name .) }}
{{- end }}
{{- end }}
{{- end }}
{{- range $name, $dirs := dict "dir" (list .peer.dir) "previousDirs" .peer.previousDirs }}
{{- range $dirs }}
{{- if or (not (regexMatch "^(/[A-Za-z0-9_-][A-Za-z0-9._-]*){2,}$" .)) (eq . "/var/lib") }}
{{- fail (printf "\n\npeer.%s=%s is not a folder for models: use an absolute path such as /var/lib/shoal or /data/shoal, which Shoal has for itself." $name .) }}
{{- end }}
{{- end }}
{{- end }}
{{- if not (regexMatch "^([0-9]+[KMGTP]i?)?$" .mirror.storage.size) }}
{{- fail (printf "\n\nmirror.storage.size=%s is not a size: use a number with a unit, such as 500Gi." .mirror.storage.size) }}
{{- end }}
{{- if and ((.registry).storage).nodeDisk (or .registry.storage.className (not .member.enabled)) }}
{{- fail "\n\nregistry.storage.nodeDisk needs member.enabled=true, because a peer provides that disk, and an empty registry.storage.className." }}
{{- end }}
{{- if not (regexMatch "^([1-9][0-9]*[KMGTP]i?)?$" (((.registry).storage).size | default "")) }}
{{- fail (printf "\n\nregistry.storage.size=%s is not a size: use a number with a unit, such as 500Gi." .registry.storage.size) }}
{{- end }}
{{- $start := toDate "2006" "2000" }}
{{- if lt (sub (mustDateModify .certificates.life $start | unixEpoch) (unixEpoch $start)) 120 }}
{{- fail (printf "\n\ncertificates.life=%s is too short: use at least 2m." .certificates.life) }}
{{- end }}
{{- if gt (len (.certificates.extraCAs | default "")) 131072 }}
{{- fail "\n\ncertificates.extraCAs is longer than 128 KiB. Give only your own authorities: Shoal knows the public ones." }}
{{- end }}
{{- if contains "PRIVATE KEY" (.certificates.extraCAs | default "") }}
{{- fail "\n\ncertificates.extraCAs contains a private key, which everybody in the cluster could read. Give only certificates." }}
{{- end }}
{{- if not (or .hub.enabled .member.enabled) }}
{{- fail "\n\nhub.enabled and member.enabled are both false, so there is nothing to install. Enable at least one." }}
{{- end }}
{{- if and (include "shoal.engine" $) (not .hub.engine.secret) }}
{{- fail "\n\nhub.engine.name is set, but hub.engine.secret is not. Put the engine's kubeconfig into a Secret of this namespace, and give its name (docs/karmada.md)." }}
{{- end }}
{{- if and .hub.enabled (not (include "shoal.engine" $)) (or (.hub.engine).secret (.hub.engine).policyGroup) }}
{{- fail "\n\nhub.engine has settings, but hub.engine.name is direct. Set it to karmada, or remove the others." }}
{{- end }}
{{- if and .region.tracker (not .region.mirror) }}
{{- fail "\n\nregion.tracker is set, but region.mirror is not. To join a region, set both." }}
{{- end }}
{{- if and .region.mirror (not .region.tracker) }}
{{- fail "\n\nregion.mirror is set, but region.tracker is not. To join a region, set both." }}
{{- end }}
{{- if and .region.tracker (not .member.enabled) }}
{{- fail "\n\nregion.tracker is set, but member.enabled is false. Only a member joins a region: enable it, or remove region.tracker and region.mirror." }}
{{- end }}
{{- if and .region.tracker (not .certificates.existingCA) }}
{{- fail "\n\nregion.tracker is set, but certificates.existingCA is not. All clusters of a region share one certificate authority: copy its Secret into this namespace, and set certificates.existingCA to its name." }}
{{- end }}
{{- if and .region.tracker (not .cluster.name) }}
{{- fail "\n\nregion.tracker is set, but cluster.name is not. Clusters that share a region need different names: set cluster.name." }}
{{- end }}
{{- end }}
{{- if and (include "shoal.nominates" .) (semverCompare "<1.27.0-0" .Capabilities.KubeVersion.Version) }}
{{- fail "\n\nsteering.strong needs the scheduling gates of Kubernetes 1.27. Upgrade the cluster, or remove the value." }}
{{- end }}
{{- range $name := list "podMonitor" "alerts" }}
{{- if and (get ($.Values.metrics | default dict) $name) (not (include "shoal.metricsPort" $)) }}
{{- fail (printf "\n\nmetrics.%s is set, but metrics.enabled is not. Set both." $name) }}
{{- end }}
{{- end }}
{{- with include "shoal.metricsPort" . }}
{{- if has . (list "7070" "7071" "7072" "7073" "7074" "7077" "7079" "10250" (include "shoal.gossipPort" $) (include "shoal.gossipAPIPort" $)) }}
{{- fail (printf "\n\nmetrics.port=%s is another port of Shoal: use a free one, such as 7078." .) }}
{{- end }}
{{- end }}
{{- if include "shoal.ownRegion" . }}
{{- with lookup "apps/v1" "StatefulSet" (include "shoal.namespace" .) "shoal-mirror" }}
{{- if ne (empty $.Values.mirror.storage.size) (empty .spec.volumeClaimTemplates) }}
{{- fail (printf "\n\nKubernetes does not add volumes to existing mirrors, or remove them. Delete the mirrors first, and upgrade again: kubectl --namespace %s delete statefulset shoal-mirror" .metadata.namespace) }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "shoal.usesContainerd" . }}
{{- if .Values.peer.containerd.restore }}
{{- fail "\n\npeer.containerd.restore is set, but peer.containerd.enabled is not false. Set that too, or remove the value." }}
{{- end }}
{{- else if and .Values.member.enabled (not .Values.peer.containerd.restore) }}
{{- with lookup "apps/v1" "DaemonSet" (include "shoal.namespace" .) "shoal-peer" }}
{{- include "shoal.checkContainerdRestored" . }}
{{- end }}
{{- end }}
