{{/*
The parts of the peer's Pod with which it configures containerd.

The peer sees the node's files below /host. It gets all of /etc, because that is the only folder that exists on every
node: a mount of a missing /etc/containerd would keep the Pod from starting where /etc is read-only.
*/}}
{{- define "shoal.containerdFiles" -}}
{{- $c := .Values.peer.containerd -}}
- --containerd-config={{ $c.configPath | default "auto" }}
- --host-root=/host
{{- with $c.configFile }}
- --containerd-toml={{ . }}
{{- end }}
{{- end }}

{{/* Whether peers work with containerd: "true" or "". Without it, they serve only claims, and get none of its folders. */}}
{{- define "shoal.usesContainerd" -}}
{{- if dig "enabled" true .Values.peer.containerd }}true{{ end }}
{{- end }}

{{/* Whether an init container takes all that peers have left out of containerd: "true" or "". */}}
{{- define "shoal.leavesContainerd" -}}
{{- if and (not (include "shoal.usesContainerd" .)) .Values.peer.containerd.restore }}true{{ end }}
{{- end }}

{{- define "shoal.containerdRoot" -}}
{{ .Values.peer.containerd.root | default "/var/lib/containerd" | clean }}
{{- end }}

{{- define "shoal.containerdSocket" -}}
{{ .Values.peer.containerd.socket | default "/run/containerd/containerd.sock" | clean }}
{{- end }}

{{/*
The folders that image volumes need, by the names of their volumes, as a JSON object. The peer sees them at the paths of the node,
because containerd names its snapshots so. The socket itself cannot be mounted: containerd replaces it when it restarts.
*/}}
{{- define "shoal.snapshotFolders" -}}
{{- $folders := dict "containerd-socket" (dir (include "shoal.containerdSocket" .)) }}
{{- $root := include "shoal.containerdRoot" . }}
{{- if not (or (hasPrefix (print (include "shoal.nodeDir" .) "/") (print $root "/")) (has $root (values $folders))) }}
{{- $_ := set $folders "containerd-root" $root }}
{{- end }}
{{- include "shoal.usesContainerd" . | empty | ternary dict $folders | toJson }}
{{- end }}

{{- define "shoal.containerdArgs" -}}
{{- $c := .Values.peer.containerd }}
{{- if include "shoal.usesContainerd" . -}}
- --containerd-socket={{ include "shoal.containerdSocket" . }}
{{- if $c.configure }}
{{ include "shoal.containerdFiles" . }}
{{- with $c.root }}
- --containerd-root={{ . }}
{{- end }}
{{- range $c.registries }}
- {{ print "--containerd-registry=" . | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The folders outside /etc that the values name, as a JSON array. None of them is below another one. */}}
{{- define "shoal.containerdFolders" -}}
{{- $c := .Values.peer.containerd }}
{{- $named := list }}
{{- with $c.configFile }}{{ $named = append $named (dir .) }}{{ end }}
{{- with $c.configPath }}{{ $named = append $named (clean .) }}{{ end }}
{{- $folders := list "/etc" }}
{{- range $folder := sortAlpha $named }}
{{- if or (not (isAbs $folder)) (eq $folder "/") (contains ":" $folder) }}
{{- fail "peer.containerd.configFile and configPath must each be one absolute path, such as /etc/containerd/config.toml and /etc/containerd/certs.d" }}
{{- end }}
{{- $mounted := false }}
{{- range $folders }}{{ $mounted = or $mounted (hasPrefix (print . "/") (print $folder "/")) }}{{ end }}
{{- if not $mounted }}{{ $folders = append $folders $folder }}{{ end }}
{{- end }}
{{- rest $folders | toJson }}
{{- end }}

{{- define "shoal.containerdMounts" -}}
- name: containerd
  mountPath: /host/etc
{{- range $i, $folder := include "shoal.containerdFolders" . | fromJsonArray }}
- name: containerd-{{ $i }}
  mountPath: /host{{ $folder }}
{{- end }}
{{- end }}

{{- define "shoal.containerdVolumes" -}}
- name: containerd
  hostPath:
    path: /etc
    type: Directory
{{- range $i, $folder := include "shoal.containerdFolders" . | fromJsonArray }}
- name: containerd-{{ $i }}
  hostPath:
    path: {{ $folder }}
    type: DirectoryOrCreate
{{- end }}
{{- end }}

{{- define "shoal.containerdInit" -}}
{{- $leaves := include "shoal.leavesContainerd" . }}
{{- if or $leaves (and (include "shoal.usesContainerd" .) (not .Values.peer.containerd.configure)) }}
initContainers:
- name: restore-containerd # until the last upgrade, peers may have configured it
  {{- include "shoal.container" . | nindent 2 }}
  securityContext:
    runAsUser: 0
    runAsGroup: 0
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities:
      drop: [ALL]
    seccompProfile:
      type: RuntimeDefault
    # Privilege: on nodes with SELinux, other types cannot write to folders of the node.
    seLinuxOptions:
      type: spc_t
  args:
  - peer
  - uninstall
  - --best-effort # a folder that has become read-only must not keep the peer from starting
  {{- include "shoal.containerdFiles" . | nindent 2 }}
  {{- if $leaves }}
  - --containerd-socket={{ include "shoal.containerdSocket" . }}
  {{- end }}
  volumeMounts:
  {{- include "shoal.containerdMounts" . | nindent 2 }}
  {{- if $leaves }}
  - name: containerd-socket
    mountPath: {{ dir (include "shoal.containerdSocket" .) }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Refuses to take containerd's folders from peers that have used them. Nobody could remove Shoal's hosts.toml files then, and
containerd would keep the snapshots of image volumes for ever. Call it with the DaemonSet that the cluster has.
*/}}
{{- define "shoal.checkContainerdRestored" -}}
{{- $pod := .spec.template.spec }}
{{- $wait := printf "kubectl --namespace %s rollout status daemonset shoal-peer" .metadata.namespace }}
{{- if contains "\"--containerd-" (toJson (first $pod.containers).args) }}
{{- fail (printf "\n\npeer.containerd.enabled is false, but containerd may have settings and snapshots of the peers that run. Remove them in three steps:\n1. Repeat this command with --set peer.containerd.restore=true\n2. %s\n3. Repeat this command with --set peer.containerd.restore=false" $wait) }}
{{- end }}
{{- $restored := min (.status.updatedNumberScheduled | default 0) (.status.numberReady | default 0) }}
{{- $done := and (eq (int .status.observedGeneration) (int .metadata.generation)) (ge $restored (int64 .status.desiredNumberScheduled)) }}
{{- if and (contains "\"restore-containerd\"" (toJson $pod.initContainers)) (not $done) }}
{{- fail (printf "\n\ncontainerd is not restored on all nodes yet. Wait for that, and delete the nodes that will not come back: %s" $wait) }}
{{- end }}
{{- end }}
