{{/* The parts of the peer's Pod with which it configures containerd. */}}
{{- define "shoal.containerdArgs" -}}
{{- if .Values.peer.containerd.configure -}}
- --containerd-config=/etc/containerd/certs.d
{{- end }}
{{- end }}

{{- define "shoal.containerdMounts" -}}
- name: containerd
  mountPath: /etc/containerd
{{- end }}

{{- define "shoal.containerdVolumes" -}}
- name: containerd
  hostPath:
    path: /etc/containerd
    type: DirectoryOrCreate
{{- end }}

{{- define "shoal.containerdInit" -}}
{{- if not .Values.peer.containerd.configure }}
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
  args: [peer, uninstall, --containerd-config=/etc/containerd/certs.d]
  volumeMounts:
  - name: containerd
    mountPath: /etc/containerd
{{- end }}
{{- end }}
