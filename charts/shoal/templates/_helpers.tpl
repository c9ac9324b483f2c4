{{- define "shoal.namespace" -}}
{{ .Values.namespaceOverride | default .Release.Namespace }}
{{- end }}

{{/* Labels of every object. Call it with (list $ "component"). */}}
{{- define "shoal.labels" -}}
{{- $labels := include "shoal.selector" . | fromYaml }}
{{- with first . }}
{{- $_ := set $labels "app.kubernetes.io/instance" .Release.Name }}
{{- $_ := set $labels "app.kubernetes.io/version" .Chart.AppVersion }}
{{- $_ := set $labels "app.kubernetes.io/managed-by" .Release.Service }}
{{- $_ := set $labels "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_") }}
{{- merge $labels (.Values.commonLabels | default dict) | toYaml }}
{{- end }}
{{- end }}

{{/* Labels of Pods, by which Services and workloads find them. They can never change: Kubernetes refuses that. */}}
{{- define "shoal.selector" -}}
app.kubernetes.io/part-of: shoal
app.kubernetes.io/name: shoal
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "shoal.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default (printf "v%s" .Chart.AppVersion) }}
{{- end }}

{{/* What all containers have in common. */}}
{{- define "shoal.container" -}}
image: {{ include "shoal.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "shoal.pullSecrets" -}}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
{{- range . }}
- name: {{ . }}
{{- end }}
{{- end }}
{{- end }}

{{/* Whether the cluster is OpenShift, which chooses the user and group of a Pod itself: "true" or "". */}}
{{- define "shoal.onOpenShift" -}}
{{- if or .Values.openShift (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}true{{ end }}
{{- end }}

{{/* Pods other than the peers meet the restricted Pod Security Standard. The group can write to the volumes. */}}
{{- define "shoal.restrictedPod" -}}
securityContext:
  runAsNonRoot: true
  {{- if not (include "shoal.onOpenShift" .) }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- end }}
{{- define "shoal.restrictedContainer" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* Whether this cluster runs the tracker and the mirrors of its region: "true" or "". */}}
{{- define "shoal.ownRegion" -}}
{{- if and .Values.member.enabled (not .Values.region.tracker) }}true{{ end }}
{{- end }}

{{/*
How new Pods are steered to nodes that have their model: "policies", "webhook" or "". The policies need Kubernetes 1.36. An
upgrade of an older cluster takes effect with the next "helm upgrade".
*/}}
{{- define "shoal.steers" -}}
{{- $steering := .Values.steering | default dict }}
{{- if and .Values.member.enabled (dig "enabled" true $steering) }}
{{- $hasPolicies := .Capabilities.APIVersions.Has "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy" }}
{{- if or $steering.webhook $steering.strong (not $hasPolicies) }}webhook{{ else }}policies{{ end }}
{{- end }}
{{- end }}

{{/* Whether the controller has a webhook: "true" or "". */}}
{{- define "shoal.hasWebhook" -}}
{{- if or (eq (include "shoal.steers" .) "webhook") (include "shoal.hasAnnotation" .) }}true{{ end }}
{{- end }}

{{/* Whether the controller nominates nodes for Pods: "true" or "". */}}
{{- define "shoal.nominates" -}}
{{- if and (include "shoal.steers" .) (.Values.steering).strong }}true{{ end }}
{{- end }}

{{/* Whether models can have volumes of Fluid: "true" or "". */}}
{{- define "shoal.hasFluid" -}}
{{- if and .Values.member.enabled (dig "enabled" true (.Values.fluid | default dict)) (.Capabilities.APIVersions.Has "data.fluid.io/v1alpha1/ThinRuntimeProfile") }}true{{ end }}
{{- end }}

{{/* Whether the cluster has ValidatingAdmissionPolicies: "true" or "". */}}
{{- define "shoal.hasPolicies" -}}
{{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}true{{ end }}
{{- end }}

{{/* The namespace into which hubs write pull Secrets. They know both names. See pull-secrets.yaml. */}}
{{- define "shoal.pullSecretNamespace" -}}
{{ include "shoal.namespace" . }}{{ if not (include "shoal.hasPolicies" .) }}-pull{{ end }}
{{- end }}

{{/* Whether this cluster's hub packs models in Jobs: "true" or "". */}}
{{- define "shoal.packsInJobs" -}}
{{- if and .Values.hub.enabled (eq .Values.hub.packer "job") }}true{{ end }}
{{- end }}

{{/* Whether this cluster runs the built-in registry: "true" or "". */}}
{{- define "shoal.hasRegistry" -}}
{{- if and .Values.hub.enabled (dig "enabled" true (.Values.registry | default dict)) }}true{{ end }}
{{- end }}

{{- define "shoal.registry" -}}
https://shoal-registry.{{ include "shoal.namespace" . }}.svc:7077
{{- end }}

{{- define "shoal.tracker" -}}
{{ .Values.region.tracker | default (printf "https://shoal-tracker.%s.svc:7070" (include "shoal.namespace" .)) }}
{{- end }}

{{/* The addresses of the region's mirrors, as a JSON list. Peers name every mirror, because each stores a part of the models. */}}
{{- define "shoal.mirrors" -}}
{{- $mirrors := list }}
{{- if not .Values.region.tracker }}
{{- range until (int .Values.mirror.replicas) }}
{{- $mirrors = append $mirrors (printf "https://shoal-mirror-%d.shoal-mirror.%s.svc:7071" . (include "shoal.namespace" $)) }}
{{- end }}
{{- else if kindIs "string" .Values.region.mirror }}
{{- $mirrors = list .Values.region.mirror }}
{{- else }}
{{- $mirrors = .Values.region.mirror }}
{{- end }}
{{- toJson $mirrors }}
{{- end }}

{{/* How tracker, mirrors and peers get their certificates. */}}
{{- define "shoal.issuerArgs" -}}
{{- with include "shoal.clusterName" . }}
- --cluster-name={{ . }}
{{- end }}
- --issuer=https://shoal-controller.{{ include "shoal.namespace" . }}.svc:7074
- --issuer-ca=/var/run/shoal/ca/ca.crt
- --issuer-token=/var/run/shoal/token/token
{{- end }}
{{- define "shoal.issuerMount" -}}
- name: issuer
  mountPath: /var/run/shoal
  readOnly: true
{{- end }}
{{- define "shoal.issuerVolume" -}}
- name: issuer
  projected:
    sources:
    # The token proves to the controller which Pod asks for a certificate. It is valid nowhere else.
    - serviceAccountToken:
        audience: shoal.dev
        expirationSeconds: 3600
        path: token/token
    # The controller writes this ConfigMap a few seconds after the installation, and the Pod starts then. It must not be
    # optional: the kubelet would start the Pod without it, and add the file only a minute later.
    - configMap:
        name: shoal-ca
        items:
        - key: ca.crt
          path: ca/ca.crt
{{- end }}

{{/* A volume by whose name the node's peer knows Shoal's own Pods. It does not slow transfers down for them. */}}
{{- define "shoal.markerMount" -}}
- name: shoal-component
  mountPath: /var/run/shoal-component
  readOnly: true
{{- end }}
{{- define "shoal.markerVolume" -}}
- name: shoal-component
  downwardAPI:
    items:
    - path: pod
      fieldRef:
        fieldPath: metadata.name
{{- end }}

{{/* Probes of a Pod with a network of its own. */}}
{{- define "shoal.probes" -}}
startupProbe: # it answers once it has a certificate
  httpGet:
    path: /healthz
    port: admin
  periodSeconds: 1
  failureThreshold: 600
readinessProbe:
  httpGet:
    path: /readyz
    port: admin
  periodSeconds: 5
livenessProbe:
  httpGet:
    path: /healthz
    port: admin
  periodSeconds: 10
  failureThreshold: 6
{{- end }}

{{/* The name of this cluster in the fleet. A hub that is no member gets no models, and has no name there. */}}
{{- define "shoal.clusterName" -}}
{{- if .Values.member.enabled }}
{{- .Values.cluster.name | default (ternary "hub" "member" .Values.hub.enabled) }}
{{- end }}
{{- end }}

{{/*
The folder of the node that the peer sees: its own, or /var/lib where that contains it, or the folder that has both its own and
containerd's, which may be containerd's itself. Shoal and containerd share files by hard links, and a hard link needs both
folders in one mount.
*/}}
{{- define "shoal.nodeDir" -}}
{{- $dir := .Values.peer.dir }}
{{- if not (include "shoal.usesContainerd" .) }}{{ $dir }}
{{- else if hasPrefix "/var/lib/" $dir }}/var/lib
{{- else if hasPrefix (print (include "shoal.containerdRoot" .) "/") $dir }}{{ include "shoal.containerdRoot" . }}
{{- else if eq (dir $dir) (dir (include "shoal.containerdRoot" .)) }}{{ dir $dir }}
{{- else }}{{ $dir }}
{{- end }}
{{- end }}
{{- define "shoal.nodeMounts" -}}
- name: models
  mountPath: {{ include "shoal.nodeDir" . }}
  # Without this, volumes of other Pods below /var/lib would stay mounted in the peer, and could not be detached.
  mountPropagation: HostToContainer
{{- if include "shoal.usesContainerd" . }}
{{ include "shoal.containerdMounts" . }}
{{- end }}
{{- end }}
{{- define "shoal.nodeVolumes" -}}
- name: models
  hostPath:
    path: {{ include "shoal.nodeDir" . }}
    type: DirectoryOrCreate
{{- if or (include "shoal.usesContainerd" .) (include "shoal.leavesContainerd" .) }}
{{ include "shoal.containerdVolumes" . }}
{{- end }}
{{- if include "shoal.leavesContainerd" . }}
- name: containerd-socket
  hostPath:
    path: {{ dir (include "shoal.containerdSocket" .) }}
    type: DirectoryOrCreate
{{- end }}
{{- end }}

{{/* Keys for Alibaba Cloud, for clusters whose Pods have no role there. See docs/logins.md. */}}
{{- define "shoal.cloudKeys" -}}
envFrom:
- secretRef:
    name: shoal-alibaba-cloud
    optional: true
{{- end }}

{{/* The fleet engine through which the hub reaches its clusters. Empty: it connects to them directly, or there is no hub. */}}
{{- define "shoal.engine" -}}
{{- $name := (.Values.hub.engine).name | default "direct" }}
{{- if and .Values.hub.enabled (ne $name "direct") }}{{ $name }}{{ end }}
{{- end }}
