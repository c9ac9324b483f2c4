{{- if .Values.member.enabled }}
{{- $dir := .Values.peer.dir }}
{{- $previousDirs := include "shoal.previousDirs" . | fromJsonArray }}
{{- $previousMounts := dict }}{{/* by the names of their volumes */}}
{{- range $i, $folder := $previousDirs }}
{{- if not (hasPrefix (print (include "shoal.nodeDir" $) "/") (print $folder "/")) }}
{{- $_ := set $previousMounts (print "previous-" $i) $folder }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal-peer
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "peer") | nindent 4 }}
  {{- include "shoal.accountAnnotations" (list . "peer") | nindent 2 }}
automountServiceAccountToken: false
---
# Pods mount models through the peer of their node, which is the driver.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.shoal.dev
  labels: {{- include "shoal.labels" (list . "peer") | nindent 4 }}
    # Without it, OpenShift allows inline volumes only in privileged namespaces.
    security.openshift.io/csi-ephemeral-volume-profile: restricted
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  attachRequired: false
  podInfoOnMount: true # tells the driver whether a volume is inline: these are read with the Pod's credentials only
  fsGroupPolicy: None # models are read-only, and belong to root
  volumeLifecycleModes: [Persistent, Ephemeral]
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: shoal-peer
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "peer") | nindent 4 }}
  {{- include "shoal.workloadAnnotations" (list . "peer") | nindent 2 }}
spec:
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 10% # the others keep all models available, and a large cluster is updated in ten steps
  selector:
    matchLabels: {{- include "shoal.selector" (list . "peer") | nindent 6 }}
  template:
    metadata:
      {{- include "shoal.podMetadata" (list . dict "peer") | nindent 6 }}
    spec:
      serviceAccountName: shoal-peer
      {{- with (include "shoal.workload" (list . "peer") | fromJson).priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # Privilege: the network of the node. containerd reaches the peer on 127.0.0.1, and transfers skip the Pod network.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet # so that it finds the Services nevertheless
      {{- include "shoal.pullSecrets" . | nindent 6 }}
      {{- with .Values.peer.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.peer.tolerations }}
      tolerations: {{- toYaml . | nindent 6 }}
      {{- end }}
      affinity: {{- include "shoal.peerAffinity" . | nindent 8 }}
      containers:
      - name: peer
        {{- include "shoal.container" . | nindent 8 }}
        securityContext:
          # Privilege: all. The peer mounts models into Pods, and Kubernetes lets only privileged containers make mounts that
          # others see (mountPropagation: Bidirectional below).
          privileged: true
          # Privilege: root. The files of models and of containerd belong to root on the node.
          runAsUser: 0
          runAsGroup: 0
          readOnlyRootFilesystem: true
        args:
        - peer
        - --name=$(NODE_NAME)
        - --zone=$(ZONE)
        - --listen=[$(HOST_IP)]:7072 # the brackets are for IPv6, and do no harm with IPv4
        - --admin=127.0.0.1:7079
        {{- include "shoal.metricsArgs" (list . "[$(HOST_IP)]") | nindent 8 }}
        - --dir={{ $dir }}
        {{- range $previousDirs }}
        - --previous-dir={{ . }}
        {{- end }}
        - --kubelet-dir={{ .Values.peer.kubeletDir }}
        {{- if include "shoal.asksKubelet" . }}
        - --kubelet-token=/var/run/kubelet/token
        {{- end }}
        {{- if include "shoal.hasRegistry" . }}
        - --registry-pod={{ include "shoal.namespace" . }}/shoal-registry-0
        {{- end }}
        - --keep-free={{ .Values.peer.keepFree }}
        - --max-selected-models={{ .Values.peer.maxSelectedModels | default 256 | int }}
        {{- if .Values.peer.alwaysHashLayers }}
        - --always-hash-layers
        {{- end }}
        - --tracker={{ include "shoal.tracker" . }}
        {{- range include "shoal.mirrors" . | fromJsonArray }}
        - --mirror={{ . }}
        {{- end }}
        - --certs={{ $dir }}/certs
        {{- include "shoal.issuerArgs" . | nindent 8 }}
        {{- include "shoal.gossipArgs" . | nindent 8 }}
        {{- include "shoal.containerdArgs" . | nindent 8 }}
        {{- if include "shoal.signaturePolicy" . }}
        {{- include "shoal.signaturePolicyArg" . | nindent 8 }}
        {{- end }}
        {{- include "shoal.extraArgs" (list . "peer") | nindent 8 }}
        {{- include "shoal.env" (list . (include "shoal.peerEnv" . | fromYamlArray) "peer") | nindent 8 }}
        {{- with include "shoal.metricsPorts" . }}
        ports: {{- . | nindent 8 }}
        {{- end }}
        startupProbe:
          httpGet:
            host: 127.0.0.1
            path: /healthz
            port: 7079
          periodSeconds: 1
          failureThreshold: 600
        readinessProbe:
          httpGet:
            host: 127.0.0.1
            path: /readyz
            port: 7079
          periodSeconds: 5
        # A frozen peer holds up the pulls of its node until it is killed: for these 60 s, and 30 s of grace.
        livenessProbe:
          httpGet:
            host: 127.0.0.1
            path: /healthz
            port: 7079
          periodSeconds: 10
          failureThreshold: 6
        {{- /* The memory is for its own data. There is no limit, because pages of models that it reads would count towards it. */}}
        {{- include "shoal.resources" (list . .Values.peer.cpu "128Mi" "peer") | nindent 8 }}
        volumeMounts:
        {{- include "shoal.issuerMount" . | nindent 8 }}
        {{- include "shoal.markerMount" . | nindent 8 }}
        {{- include "shoal.extraCAsMount" . | nindent 8 }}
        {{- if include "shoal.signaturePolicy" . }}
        {{- include "shoal.signaturePolicyMount" . | nindent 8 }}
        {{- end }}
        {{- if include "shoal.asksKubelet" . }}
        # Privilege: reads the configuration of the kubelet, see peer-kubelet.yaml.
        - name: kubelet-token
          mountPath: /var/run/kubelet
          readOnly: true
        {{- end }}
        # Privilege: the folders of the node that it writes to.
        {{- include "shoal.nodeMounts" . | nindent 8 }}
        {{- range $name, $folder := $previousMounts }}
        - name: {{ $name }}
          mountPath: {{ $folder }}
        {{- end }}
        # Privilege: lets containerd make snapshots for image volumes, and reads them.
        {{- range $name, $folder := include "shoal.snapshotFolders" . | fromJson }}
        - name: {{ $name }}
          mountPath: {{ $folder }}
          mountPropagation: HostToContainer # so that the peer holds no mounts of other containers
        {{- end }}
        # Privilege: mounts models where the kubelet wants them for a Pod. The kubelet and the Pod's containers see these mounts,
        # and they stay when the peer is restarted.
        - name: pods
          mountPath: {{ .Values.peer.kubeletDir }}/pods
          mountPropagation: Bidirectional
        - name: kubelet-plugins # here the kubelet finds the driver's socket
          mountPath: {{ .Values.peer.kubeletDir }}/plugins_registry
        # Privilege: reads how long Pods wait for CPU and disk, and slows transfers down meanwhile.
        - name: cgroup
          mountPath: /sys/fs/cgroup
          readOnly: true
      {{- include "shoal.containerdInit" . | nindent 6 }}
      volumes:
      {{- include "shoal.issuerVolume" . | nindent 6 }}
      {{- include "shoal.markerVolume" . | nindent 6 }}
      {{- include "shoal.extraCAsVolume" . | nindent 6 }}
      {{- if include "shoal.signaturePolicy" . }}
      {{- include "shoal.signaturePolicyVolume" . | nindent 6 }}
      {{- end }}
      {{- if include "shoal.asksKubelet" . }}
      - name: kubelet-token
        projected:
          sources:
          - serviceAccountToken: {path: token, expirationSeconds: 3600}
      {{- end }}
      {{- include "shoal.nodeVolumes" . | nindent 6 }}
      {{- range $name, $folder := merge (include "shoal.snapshotFolders" . | fromJson) $previousMounts }}
      - name: {{ $name }}
        hostPath:
          path: {{ $folder }}
          type: DirectoryOrCreate
      {{- end }}
      - name: pods
        hostPath:
          path: {{ .Values.peer.kubeletDir }}/pods
          type: Directory
      - name: kubelet-plugins
        hostPath:
          path: {{ .Values.peer.kubeletDir }}/plugins_registry
          type: DirectoryOrCreate
      - name: cgroup
        hostPath:
          path: /sys/fs/cgroup
{{- end }}
{{- define "shoal.peerEnv" -}}
- name: NODE_NAME
  valueFrom:
    fieldRef:
      fieldPath: spec.nodeName
- name: HOST_IP
  valueFrom:
    fieldRef:
      fieldPath: status.hostIP
- name: ZONE # Kubernetes copies this label from the node since 1.35; before that, the controller names the zone
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['topology.kubernetes.io/zone']
{{- end }}
