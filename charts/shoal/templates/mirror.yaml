{{- if include "shoal.ownRegion" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal-mirror
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "mirror") | nindent 4 }}
  {{- include "shoal.accountAnnotations" (list . "mirror") | nindent 2 }}
automountServiceAccountToken: false
---
# Gives every mirror a name of its own: shoal-mirror-0.shoal-mirror, and so on.
apiVersion: v1
kind: Service
metadata:
  name: shoal-mirror
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "mirror") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  clusterIP: None
  # A name that does not exist yet is remembered as missing for half a minute. So it exists before the mirror is ready.
  publishNotReadyAddresses: true
  selector: {{- include "shoal.selector" (list . "mirror") | nindent 4 }}
  ports:
  - name: https
    port: 7071
    targetPort: https
{{- if ne .Values.region.service.type "ClusterIP" }}
{{- range until (int .Values.mirror.replicas) }}
---
# One Service per mirror: peers of other clusters choose the mirror that stores a model, too.
apiVersion: v1
kind: Service
metadata:
  name: shoal-mirror-{{ . }}
  namespace: {{ include "shoal.namespace" $ }}
  labels: {{- include "shoal.labels" (list $ "mirror") | nindent 4 }}
  {{- include "shoal.annotations" (list $ $.Values.region.service.annotations) | nindent 2 }}
spec:
  type: {{ $.Values.region.service.type }}
  selector:
    {{- include "shoal.selector" (list $ "mirror") | nindent 4 }}
    statefulset.kubernetes.io/pod-name: shoal-mirror-{{ . }}
  ports:
  - name: https
    port: 7071
    targetPort: https
{{- end }}
{{- end }}
{{- if gt (int .Values.mirror.replicas) 1 }}
---
# One mirror at a time may be evicted when nodes are drained. The others take over its part of the models meanwhile.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shoal-mirror
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "mirror") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  maxUnavailable: 1
  {{- if semverCompare ">=1.27.0-0" .Capabilities.KubeVersion.Version }}
  unhealthyPodEvictionPolicy: AlwaysAllow # a mirror that never gets ready must not block a drain
  {{- end }}
  selector:
    matchLabels: {{- include "shoal.selector" (list . "mirror") | nindent 6 }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shoal-mirror
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "mirror") | nindent 4 }}
  {{- include "shoal.workloadAnnotations" (list . "mirror") | nindent 2 }}
spec:
  replicas: {{ .Values.mirror.replicas }}
  serviceName: shoal-mirror
  podManagementPolicy: Parallel # mirrors do not need each other
  {{- if semverCompare ">=1.27.0-0" .Capabilities.KubeVersion.Version }}
  persistentVolumeClaimRetentionPolicy: # the volumes hold copies only
    whenDeleted: Delete
    whenScaled: Delete
  {{- end }}
  selector:
    matchLabels: {{- include "shoal.selector" (list . "mirror") | nindent 6 }}
  template:
    metadata:
      {{- $annotations := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "models" }}
      {{- if .Values.mirror.upstreams }}
      {{- $_ := set $annotations "shoal.dev/upstreams" (include "shoal.upstreams" . | sha256sum) }}{{/* it reads the file only when it starts */}}
      {{- end }}
      {{- include "shoal.podMetadata" (list . $annotations "mirror") | nindent 6 }}
    spec:
      serviceAccountName: shoal-mirror
      {{- include "shoal.placement" (list . "mirror") | nindent 6 }}
      {{- include "shoal.pullSecrets" . | nindent 6 }}
      {{- include "shoal.restrictedPod" . | nindent 6 }}
      {{- if not .Values.mirror.topologySpreadConstraints }}
      topologySpreadConstraints:
      {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
      - topologyKey: {{ . }}
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {{- include "shoal.selector" (list $ "mirror") | nindent 12 }}
      {{- end }}
      {{- end }}
      containers:
      - name: mirror
        {{- include "shoal.container" . | nindent 8 }}
        {{- include "shoal.restrictedContainer" . | nindent 8 }}
        args:
        - mirror
        - --dir=/var/lib/shoal/mirror
        {{- if not .Values.mirror.storage.size }}
        - --keep-free={{ .Values.peer.keepFree }}
        {{- end }}
        - --listen=:7071
        - --admin=:7079
        {{- include "shoal.metricsArgs" (list . "") | nindent 8 }}
        - --tracker={{ include "shoal.tracker" . }}
        {{- if include "shoal.hasRegistry" . }}
        - --built-in-registry={{ include "shoal.registry" . }}
        - --drafts=https://shoal-controller.{{ include "shoal.namespace" . }}.svc:7074
        {{- end }}
        - --certs=/var/lib/shoal/certs
        {{- include "shoal.issuerArgs" . | nindent 8 }}
        {{- if .Values.mirror.upstreams }}
        - --config=/etc/shoal/upstreams/config.yaml
        {{- end }}
        {{- range $host, $url := .Values.mirror.reach }}
        - {{ printf "--reach=%s=%s" $host $url | quote }}
        {{- end }}
        {{- if include "shoal.sharedEndpoint" . }}
        {{- include "shoal.sharedEndpointArgs" . | nindent 8 }}
        {{- end }}
        {{- include "shoal.extraArgs" (list . "mirror") | nindent 8 }}
        {{- include "shoal.env" (list . list "mirror") | nindent 8 }}
        {{- include "shoal.cloudKeys" . | nindent 8 }}
        ports:
        - name: https
          containerPort: 7071
        - name: admin
          containerPort: 7079
        {{- if include "shoal.sharedEndpoint" . }}
        - name: shared-endpoint
          containerPort: 7084
        {{- end }}
        {{- include "shoal.metricsPorts" . | nindent 8 }}
        {{- include "shoal.probes" . | nindent 8 }}
        {{- /* TLS and hashes take more CPU if the node has it. The memory is without the page cache, which the kernel takes back. */}}
        {{- include "shoal.resources" (list . "200m" "256Mi" "mirror") | nindent 8 }}
        volumeMounts:
        - name: models
          mountPath: /var/lib/shoal
        {{- include "shoal.issuerMount" . | nindent 8 }}
        {{- include "shoal.markerMount" . | nindent 8 }}
        {{- include "shoal.extraCAsMount" . | nindent 8 }}
        {{- if include "shoal.sharedEndpointSecret" . }}
        - name: shared-endpoint
          mountPath: /etc/shoal/shared-endpoint
          readOnly: true
        {{- end }}
        {{- if .Values.mirror.upstreams }}
        - name: upstreams
          mountPath: /etc/shoal/upstreams
          readOnly: true
        - name: logins
          mountPath: /etc/shoal/logins
          readOnly: true
        {{- end }}
      volumes:
      {{- include "shoal.issuerVolume" . | nindent 6 }}
      {{- include "shoal.markerVolume" . | nindent 6 }}
      {{- include "shoal.extraCAsVolume" . | nindent 6 }}
      {{- with include "shoal.sharedEndpointSecret" . }}
      - name: shared-endpoint
        secret:
          secretName: {{ . | quote }}
      {{- end }}
      {{- if .Values.mirror.upstreams }}
      - name: upstreams
        configMap:
          name: shoal-mirror
      - name: logins
        projected:
          sources:
          {{- $secrets := list }}
          {{- $clientCerts := list }}
          {{- range .Values.mirror.upstreams }}
          {{- $secrets = append $secrets .secret }}
          {{- $clientCerts = append $clientCerts .clientCertSecret }}
          {{- end }}
          {{- range compact $secrets | uniq }}
          - secret:
              name: {{ . }}
              items:
              - key: .dockerconfigjson
                path: {{ . }}.json
          {{- end }}
          {{- range compact $clientCerts | uniq }}
          - secret:
              name: {{ . }}
              items:
              - key: tls.crt
                path: {{ . }}.crt
              - key: tls.key
                path: {{ . }}.key
          {{- end }}
      {{- end }}
      {{- if .Values.mirror.storage.size }}
  volumeClaimTemplates:
  - apiVersion: v1 # Kubernetes adds these two fields, and Argo CD would show a difference
    kind: PersistentVolumeClaim
    metadata:
      name: models
      {{- /* Not commonLabels: Kubernetes refuses each change here, so the upgrade of existing mirrors would fail. */}}
      {{- range $field, $pairs := .Values.claims }}
      {{- with $pairs }}
      {{ $field }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .Values.mirror.storage.className }}
      storageClassName: {{ . }}
      {{- end }}
      resources:
        requests:
          storage: {{ .Values.mirror.storage.size }}
      {{- else }}
      - name: models
        emptyDir: {}
      {{- end }}
{{- end }}
