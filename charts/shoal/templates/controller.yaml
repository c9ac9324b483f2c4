apiVersion: v1
kind: Service
metadata:
  name: shoal-controller
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "controller") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  selector: {{- include "shoal.selector" (list . "controller") | nindent 4 }}
  ports:
  - name: https # certificates, reports of packing Jobs, logins of the built-in registry, and the list of nodes
    port: 7074
    targetPort: https
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shoal-controller
  namespace: {{ include "shoal.namespace" . }}
  labels: {{- include "shoal.labels" (list . "controller") | nindent 4 }}
    {{- if .Values.hub.enabled }}
    shoal.dev/engine: {{ include "shoal.engine" . | default "direct" }} # for shoal cluster
    {{- end }}
  {{- include "shoal.workloadAnnotations" (list . "controller") | nindent 2 }}
spec:
  replicas: 1
  # The old controller ends before the new one starts, so that two controllers never pack the same model.
  strategy:
    type: Recreate
  selector:
    matchLabels: {{- include "shoal.selector" (list . "controller") | nindent 6 }}
  template:
    metadata:
      {{- $annotations := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "certs,state" }}
      {{- if include "shoal.packsInJobs" . }}
      {{- $_ := set $annotations "shoal.dev/job-pod" (include "shoal.jobPod" . | sha256sum) }}{{/* it reads the file only when it starts */}}
      {{- end }}
      {{- include "shoal.podMetadata" (list . $annotations "controller") | nindent 6 }}
    spec:
      serviceAccountName: shoal-controller
      {{- include "shoal.placement" (list . "controller") | nindent 6 }}
      {{- include "shoal.pullSecrets" . | nindent 6 }}
      {{- include "shoal.restrictedPod" . | nindent 6 }}
        {{- with include "shoal.uploadSysctls" . }}{{ nindent 8 . }}{{ end }}
      containers:
      - name: controller
        {{- include "shoal.container" . | nindent 8 }}
        {{- include "shoal.restrictedContainer" . | nindent 8 }}
        args:
        - controller
        - --namespace={{ include "shoal.namespace" . }}
        - --listen=:7074
        - --certs=/var/run/shoal/certs
        - --admin=:7079
        {{- include "shoal.metricsArgs" (list . "") | nindent 8 }}
        {{- include "shoal.metadataArgs" . | trim | nindent 8 }}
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
        - --deliveries
        {{- if .Values.member.createNamespaces }}
        - --create-namespaces
        {{- end }}
        {{- range include "shoal.mirrors" . | fromJsonArray }}
        - --mirror={{ . }}
        {{- end }}
        {{- if not (include "shoal.hasPolicies" .) }}
        - --pull-secret-namespace={{ include "shoal.pullSecretNamespace" . }}
        {{- end }}
        {{- if include "shoal.steers" . }}
        - --steer-pods
        {{- end }}
        {{- if include "shoal.hasPlaceholders" . }}
        - --placeholders
        {{- end }}
        {{- if include "shoal.hasWebhook" . }}
        - --webhook=:10250
        {{- if (.Values.steering).keepSpreading }}
        - --keep-spreading
        {{- end }}
        {{- end }}
        {{- if include "shoal.byName" . }}
        {{- include "shoal.byNameArgs" . | trim | nindent 8 }}
        {{- end }}
        {{- /* In a subchart, the path is PARENT/charts/ALIAS/templates, with further steps if the parent is a subchart. */}}
        {{- with .Template.BasePath | dir | splitList "/charts/" | rest | join "." }}
        - --subchart={{ . }}
        {{- else }}
        - --by-name-release={{ .Release.Name }}
        - --by-name-release-namespace={{ .Release.Namespace }}
        {{- end }}
        {{- if and (.Values.byName).enforce (not (include "shoal.hasPolicies" .)) }}
        - --by-name-enforce
        {{- end }}
        {{- with (.Values.compileCaches).namespaces }}
        - {{ print "--cache-namespaces=" (join "," .) | quote }}
        - {{ print "--cache-image=" (include "shoal.image" $) | quote }}
        - {{ print "--cache-pull-secrets=" (join "," $.Values.image.pullSecrets) | quote }}
        {{- end }}
        {{- if include "shoal.nominates" . }}
        - --nominate
        {{- end }}
        {{- if include "shoal.hasFluid" . }}
        - --fluid-profile=shoal
        {{- end }}
        {{- end }}
        {{- if include "shoal.ownRegion" . }}
        {{- range until (int .Values.mirror.replicas) }}
        - --mirror-pod=shoal-mirror-{{ . }}
        {{- end }}
        {{- end }}
        - --hub={{ .Values.hub.enabled }}
        {{- if include "shoal.runsHub" . }}
        - --dir=/var/lib/shoal
        - --max-uploads={{ include "shoal.maxUploads" . }}
        {{- if not (dig "bbr" true .Values.hub) }}
        - --no-bbr
        {{- end }}
        {{- with and .Values.hub.enabled .Values.hub.id }}
        - --hub-id={{ . }}
        {{- end }}
        {{- with include "shoal.engine" . }}
        - --engine={{ . }}
        - --engine-kubeconfig=/etc/shoal/engine/kubeconfig
        {{- with $.Values.hub.engine.policyGroup }}
        - --engine-policy-group={{ . }}
        {{- end }}
        {{- end }}
        - --packer={{ ternary .Values.hub.packer "inprocess" .Values.hub.enabled }}
        {{- if include "shoal.packsInJobs" . }}
        - --packer-image={{ include "shoal.image" . }}
        {{- if include "shoal.proxyEnv" . }}
        - --packer-env=HTTPS_PROXY,HTTP_PROXY,NO_PROXY
        {{- end }}
        {{- if gt (include "shoal.maxUploads" . | int) 32 }}
        - --packer-limits=memory={{ include "shoal.uploadMemory" . }}
        {{- end }}
        - --packer-pod=/etc/shoal/job-pod/pod.yaml
        {{- end }}
        {{- if include "shoal.hasRegistry" . }}
        - --built-in-registry={{ include "shoal.registry" . }}
        - --built-in-registry-size={{ ((.Values.registry).storage).size | default "auto" }}
        {{- with ((.Values.registry).storage).initialSize }}
        - --built-in-registry-initial={{ . }}
        {{- end }}
        {{- if include "shoal.byName" . }}
        - --by-name-registry-keep-free={{ (.Values.registry).keepFree | default .Values.peer.keepFree }}
        {{- end }}
        {{- with ((.Values.registry).bucket).url }}
        - --built-in-registry-bucket={{ . }}
        {{- end }}
        {{- with ((.Values.registry).storage).className }}
        - --built-in-registry-class={{ . }}
        {{- end }}
        {{- if ((.Values.registry).storage).nodeDisk }}
        - --built-in-registry-node-disk
        {{- end }}
        {{- end }}
        {{- with include "shoal.fleetRegistry" . }}
        - {{ print "--by-name-registry=" . | quote }}
        {{- if $.Values.byName.registry.workloadIdentity }}
        - --by-name-registry-workload-identity
        {{- with $.Values.byName.registry.instanceId }}
        - --by-name-registry-instance-id={{ . }}
        {{- end }}
        {{- else }}
        - --by-name-registry-secret={{ $.Values.byName.registry.secret }}
        - --by-name-registry-pull-secret={{ $.Values.byName.registry.pullSecret }}
        {{- end }}
        {{- with $.Values.byName.registry.cluster }}
        - --by-name-registry-cluster={{ . }}
        {{- end }}
        {{- end }}
        {{- $roles := .Values.hub.roles | default dict }}
        - {{ printf "--role-namespaces=%s" (join "," $roles.namespaces) | quote }}
        - {{ printf "--role-endpoints=%s" (join "," $roles.endpoints) | quote }}
        - {{ printf "--acr-role-namespaces=%s" (join "," $roles.acrNamespaces) | quote }}
        {{- range $host, $url := .Values.hub.reach }}
        - {{ printf "--reach=%s=%s" $host $url | quote }}
        {{- end }}
        {{- end }}
        {{- if include "shoal.signaturePolicy" . }}
        {{- include "shoal.signaturePolicyArg" . | nindent 8 }}
        {{- end }}
        {{- if include "shoal.signingSecret" . }}
        - --signing-key-dir=/etc/shoal/signing-key
        {{- range .Values.signatures.signing.namespaces }}
        - {{ print "--signing-namespace=" . | quote }}
        {{- end }}
        {{- range .Values.signatures.signing.sources }}
        - {{ print "--signing-source=" . | quote }}
        {{- end }}
        {{- end }}
        {{- include "shoal.extraArgs" (list . "controller") | nindent 8 }}
        {{- include "shoal.env" (list . list "controller") | nindent 8 }}
        {{- include "shoal.cloudKeys" . | nindent 8 }}
        ports:
        - name: https
          containerPort: 7074
        - name: admin
          containerPort: 7079
        {{- include "shoal.metricsPorts" . | nindent 8 }}
        {{- if include "shoal.hasWebhook" . }}
        - name: webhook # the firewalls of managed clusters let the control plane reach this port, because kubelets use it
          containerPort: 10250
        {{- end }}
        {{- include "shoal.probes" . | nindent 8 }}
        {{- /* It waits most of the time, and packs with the CPU that the node has left. */}}
        {{- $memory := include "shoal.runsHub" . | empty | ternary "256Mi" (include "shoal.uploadMemory" .) }}
        {{- include "shoal.resources" (list . "100m" $memory "controller") | nindent 8 }}
        volumeMounts:
        - name: certs
          mountPath: /var/run/shoal
        {{- if include "shoal.runsHub" . }}
        - name: state
          mountPath: /var/lib/shoal
        {{- end }}
        {{- if include "shoal.packsInJobs" . }}
        - name: job-pod
          mountPath: /etc/shoal/job-pod
          readOnly: true
        {{- end }}
        {{- if include "shoal.engine" . }}
        - name: engine
          mountPath: /etc/shoal/engine
          readOnly: true
        {{- end }}
        {{- include "shoal.markerMount" . | nindent 8 }}
        {{- include "shoal.extraCAsMount" . | nindent 8 }}
        {{- if include "shoal.signaturePolicy" . }}
        {{- include "shoal.signaturePolicyMount" . | nindent 8 }}
        {{- end }}
        {{- if include "shoal.signingSecret" . }}
        - name: signing-key
          mountPath: /etc/shoal/signing-key
          readOnly: true
        {{- end }}
      volumes:
      {{- if include "shoal.engine" . }}
      - name: engine
        secret:
          secretName: {{ .Values.hub.engine.secret | quote }}
      {{- end }}
      {{- include "shoal.markerVolume" . | nindent 6 }}
      {{- include "shoal.extraCAsVolume" . | nindent 6 }}
      {{- if include "shoal.signaturePolicy" . }}
      {{- include "shoal.signaturePolicyVolume" . | nindent 6 }}
      {{- end }}
      {{- with include "shoal.signingSecret" . }}
      - name: signing-key
        secret:
          secretName: {{ . | quote }}
          optional: true # a missing key must not stop the controller, which also renews all certificates
      {{- end }}
      {{- if include "shoal.packsInJobs" . }}
      - name: job-pod
        configMap:
          name: shoal-job-pod
      {{- end }}
      - name: certs # its own certificate
        emptyDir:
          medium: Memory
          sizeLimit: 1Mi
      {{- if include "shoal.runsHub" . }}
      - name: state # which parts of a model are uploaded already: a restarted container continues from it, and a new Pod from its copy in ConfigMaps
        emptyDir: {}
      {{- end }}
