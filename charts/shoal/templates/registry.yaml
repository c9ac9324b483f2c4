{{- if include "shoal.hasRegistry" . }}
{{- $labels := include "shoal.labels" (list . "registry") }}
{{- $values := include "shoal.workload" (list . "registry") | fromJson }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal-registry
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.accountAnnotations" (list . "registry") | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Service
metadata:
  name: shoal-registry
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- include "shoal.selector" (list . "registry") | nindent 4 }}
  ports:
  - name: https
    port: 7077
    targetPort: https
---
# "shoal distribute" reaches the registry through the API server. This role gives only the connection: the registry
# still wants a login.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shoal-upload
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [pods/portforward]
  resourceNames: [shoal-registry-0]
  verbs: [get, create]
{{- with dig "uploadGroups" (list "system:authenticated") $values }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shoal-upload
  namespace: {{ include "shoal.namespace" $ }}
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: shoal-upload
subjects:
{{- range . }}
- apiGroup: rbac.authorization.k8s.io
  kind: Group
  name: {{ . | quote }}
{{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shoal-registry
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.workloadAnnotations" (list . "registry") | nindent 2 }}
spec:
  replicas: 1
  serviceName: shoal-registry
  # The controller replaces the Pod after an upgrade. Helm does not wait for it, so storage that does not work fails no upgrade.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels: {{- include "shoal.selector" (list . "registry") | nindent 6 }}
  template:
    metadata:
      {{- include "shoal.podMetadata" (list . (dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "certs") "registry") | nindent 6 }}
    spec:
      serviceAccountName: shoal-registry
      {{- include "shoal.placement" (list . "registry") | nindent 6 }}
      {{- if and .Values.member.enabled (not $values.affinity) }}
      affinity:
        podAffinity: # without a StorageClass, the peer of its node gives it a disk
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "shoal.selector" (list . "peer") | nindent 18 }}
      {{- end }}
      {{- include "shoal.pullSecrets" . | nindent 6 }}
      {{- include "shoal.restrictedPod" . | nindent 6 }}
      containers:
      - name: registry
        {{- include "shoal.container" . | nindent 8 }}
        {{- include "shoal.restrictedContainer" . | nindent 8 }}
        args:
        - registry
        - --dir=/var/lib/shoal/registry
        - --keep-free={{ $values.keepFree | default .Values.peer.keepFree }}
        - --listen=:7077
        - --admin=:7079
        {{- include "shoal.metricsArgs" (list . "") | nindent 8 }}
        - --hub=https://shoal-controller.{{ include "shoal.namespace" . }}.svc:7074
        - --certs=/var/run/certs
        {{- include "shoal.issuerArgs" . | nindent 8 }}
        {{- include "shoal.extraArgs" (list . "registry") | nindent 8 }}
        {{- include "shoal.env" (list . list "registry") | nindent 8 }}
        ports:
        - name: https
          containerPort: 7077
        - name: admin
          containerPort: 7079
        {{- include "shoal.metricsPorts" . | nindent 8 }}
        {{- include "shoal.probes" . | nindent 8 }}
        {{- /* It streams, and takes more CPU if the node has it. */}}
        {{- include "shoal.resources" (list . "50m" "64Mi" "registry") | nindent 8 }}
        volumeMounts:
        - name: images
          mountPath: /var/lib/shoal
        - name: certs
          mountPath: /var/run/certs
        {{- include "shoal.issuerMount" . | nindent 8 }}
        {{- include "shoal.markerMount" . | nindent 8 }}
      volumes:
      - name: images
        persistentVolumeClaim:
          claimName: shoal-registry # the controller creates it
      - name: certs # its own certificate, which must not be in backups of the volume
        emptyDir:
          medium: Memory
          sizeLimit: 1Mi
      {{- include "shoal.issuerVolume" . | nindent 6 }}
      {{- include "shoal.markerVolume" . | nindent 6 }}
{{- end }}
