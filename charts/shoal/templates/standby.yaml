{{- /*
Admits Pods with the annotation shoal.dev/use while the controller is down. webhook.yaml has its entry. See docs/adr/0035.
*/ -}}
{{- if include "shoal.byName" . }}
apiVersion: v1
kind: Service
metadata:
  name: shoal-standby
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "standby") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  selector: {{- include "shoal.selector" (list . "standby") | nindent 4 }}
  ports:
  - name: https
    port: 443
    targetPort: webhook
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shoal-standby
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "standby") | nindent 4 }}
  {{- include "shoal.workloadAnnotations" (list . "standby") | nindent 2 }}
spec:
  replicas: 1
  # An upgrade stops the controller, so the old Pod stays until the new one has been in the Service for a moment.
  minReadySeconds: 3
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {{- include "shoal.selector" (list . "standby") | nindent 6 }}
  template:
    metadata:
      {{- include "shoal.podMetadata" (list . dict "standby") | nindent 6 }}
    spec:
      # It has to write its certificate into the webhook's configuration, and that right implies all others.
      serviceAccountName: shoal-controller
      {{- include "shoal.placement" (list . "standby") | nindent 6 }}
      {{- include "shoal.pullSecrets" . | nindent 6 }}
      {{- include "shoal.restrictedPod" . | nindent 6 }}
      containers:
      - name: standby
        {{- include "shoal.container" . | nindent 8 }}
        {{- include "shoal.restrictedContainer" . | nindent 8 }}
        args:
        - controller
        - --standby
        - --webhook=:10250
        - --admin=:7079
        {{- include "shoal.metricsArgs" (list . "") | nindent 8 }}
        - --namespace={{ include "shoal.namespace" . }}
        - --cluster-name={{ include "shoal.clusterName" . }}
        {{- if include "shoal.steers" . }}
        - --steer-pods
        {{- end }}
        {{- if (.Values.steering).keepSpreading }}
        - --keep-spreading
        {{- end }}
        {{- include "shoal.byNameArgs" . | trim | nindent 8 }}
        - {{ printf "--role-namespaces=%s" (join "," (.Values.hub.roles | default dict).namespaces) | quote }}
        {{- if include "shoal.signaturePolicy" . }}
        {{- include "shoal.signaturePolicyArg" . | nindent 8 }}
        {{- end }}
        {{- include "shoal.extraArgs" (list . "standby") | nindent 8 }}
        {{- include "shoal.env" (list . list "standby") | nindent 8 }}
        ports:
        - name: webhook
          containerPort: 10250
        - name: admin
          containerPort: 7079
        {{- include "shoal.metricsPorts" . | nindent 8 }}
        {{- include "shoal.probes" . | nindent 8 }}
        {{- /* It keeps no objects in memory, so the size of the cluster does not matter. */}}
        {{- include "shoal.resources" (list . "50m" "64Mi" "standby") | nindent 8 }}
        volumeMounts:
        {{- include "shoal.markerMount" . | nindent 8 }}
        {{- if include "shoal.signaturePolicy" . }}
        {{- include "shoal.signaturePolicyMount" . | nindent 8 }}
        {{- end }}
      volumes:
      {{- include "shoal.markerVolume" . | nindent 6 }}
      {{- if include "shoal.signaturePolicy" . }}
      {{- include "shoal.signaturePolicyVolume" . | nindent 6 }}
      {{- end }}
{{- end }}
