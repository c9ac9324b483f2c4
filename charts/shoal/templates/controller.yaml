apiVersion: v1
kind: Service
metadata:
  name: shoal-controller
  namespace: {{ .Release.Namespace }}
  labels: {{- include "shoal.labels" (list . "controller") | nindent 4 }}
spec:
  selector: {{- include "shoal.selector" (list . "controller") | nindent 4 }}
  ports:
  - name: https # certificates, and reports of packing Jobs
    port: 7074
    targetPort: https
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shoal-controller
  namespace: {{ .Release.Namespace }}
  labels: {{- include "shoal.labels" (list . "controller") | nindent 4 }}
spec:
  replicas: 1
  # The old controller ends before the new one starts, so that two controllers never pack the same model.
  strategy:
    type: Recreate
  selector:
    matchLabels: {{- include "shoal.selector" (list . "controller") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "shoal.podLabels" (list . "controller") | nindent 8 }}
      {{- with include "shoal.accountAnnotations" (list . "controller") }}
      annotations:
        shoal.dev/identity: {{ sha256sum . }} # a Pod gets its role only when it is created
      {{- end }}
    spec:
      serviceAccountName: shoal-controller
      priorityClassName: system-cluster-critical
      {{- include "shoal.pullSecrets" . | nindent 6 }}
      {{- include "shoal.restrictedPod" . | nindent 6 }}
      {{- include "shoal.leavesLostNodes" . | nindent 6 }}
      containers:
      - name: controller
        {{- include "shoal.container" . | nindent 8 }}
        {{- include "shoal.restrictedContainer" . | nindent 8 }}
        args:
        - controller
        - --namespace={{ .Release.Namespace }}
        - --listen=:7074
        - --certs=/var/run/shoal/certs
        - --admin=:7079
        - --leader-elect # a controller on a node that was lost may still run
        - --certificate-life={{ .Values.certificates.life }}
        {{- with .Values.certificates.existingCA }}
        - --ca-secret={{ . }}
        {{- end }}
        - --cluster-name={{ include "shoal.clusterName" . }}
        {{- with .Values.cluster.region }}
        - --region={{ . }}
        {{- end }}
        {{- if .Values.member.enabled }}
        - --tracker={{ include "shoal.tracker" . }}
        {{- if include "shoal.steers" . }}
        - --steer-pods
        {{- end }}
        {{- end }}
        - --hub={{ .Values.hub.enabled }}
        {{- if .Values.hub.enabled }}
        - --dir=/var/lib/shoal
        {{- with .Values.hub.id }}
        - --hub-id={{ . }}
        {{- end }}
        - --packer={{ .Values.hub.packer }}
        {{- if eq .Values.hub.packer "job" }}
        - --packer-image={{ include "shoal.image" . }}
        {{- if include "shoal.proxyEnv" . }}
        - --packer-env=HTTPS_PROXY,HTTP_PROXY,NO_PROXY
        {{- end }}
        {{- range $name, $value := (.Values.cloudIdentity).podLabels }}
        - {{ printf "--packer-pod-labels=%s=%s" $name $value | quote }}
        {{- end }}
        {{- end }}
        {{- with .Values.hub.roles }}
        - {{ printf "--role-namespaces=%s" (join "," .namespaces) | quote }}
        - {{ printf "--role-endpoints=%s" (join "," .endpoints) | quote }}
        {{- if hasKey . "acrNamespaces" }}
        - {{ printf "--acr-role-namespaces=%s" (join "," .acrNamespaces) | quote }}
        {{- end }}
        {{- end }}
        {{- range $host, $url := .Values.hub.reach }}
        - {{ printf "--reach=%s=%s" $host $url | quote }}
        {{- end }}
        {{- end }}
        {{- include "shoal.proxyEnv" . | nindent 8 }}
        {{- include "shoal.cloudKeys" . | nindent 8 }}
        ports:
        - name: https
          containerPort: 7074
        - name: admin
          containerPort: 7079
        {{- include "shoal.probes" . | nindent 8 }}
        resources:
          requests:
            cpu: 100m # it waits most of the time; while it packs a model it takes what the node has left
            memory: 256Mi # two models that are packed at once, and the objects of a fleet
        volumeMounts:
        - name: certs
          mountPath: /var/run/shoal
        {{- if .Values.hub.enabled }}
        - name: state
          mountPath: /var/lib/shoal
        {{- end }}
      volumes:
      - name: certs # its own certificate
        emptyDir:
          medium: Memory
          sizeLimit: 1Mi
      {{- if .Values.hub.enabled }}
      - name: state # which parts of a model are uploaded already: a few kB that a restarted container continues from
        emptyDir: {}
      {{- end }}
