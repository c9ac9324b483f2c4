{{- /* The rights that the annotation shoal.dev/use needs. webhook.yaml has its admission. */ -}}
{{- with (.Values.byName).registry }}
{{- if .workloadIdentity }}
{{- $host := splitList "/" (.prefix | default "") | first }}
{{- $isACR := regexMatch `-registry(-vpc)?\.[a-z0-9-]+\.cr\.aliyuncs\.com$` $host }}
{{- if or .secret .pullSecret }}
{{- fail "\n\nbyName.registry.workloadIdentity replaces secret and pullSecret. Remove them." }}
{{- else if not (or $isACR (regexMatch `^[0-9]{12}\.dkr[.-]ecr` $host)) }}
{{- fail "\n\nbyName.registry.workloadIdentity needs a prefix in Amazon ECR, or in an enterprise instance of ACR." }}
{{- else if eq $isACR (empty .instanceId) }}
{{- fail "\n\nbyName.registry.workloadIdentity needs instanceId for ACR, and takes none for ECR." }}
{{- end }}
{{- else if .instanceId }}
{{- fail "\n\nbyName.registry.instanceId needs byName.registry.workloadIdentity." }}
{{- else if and (or .prefix .secret .pullSecret) (not (and .prefix .secret .pullSecret)) }}
{{- fail "\n\nbyName.registry needs prefix, secret and pullSecret together, or prefix and workloadIdentity (docs/by-name-fleet.md)." }}
{{- end }}
{{- range compact (list .secret .pullSecret) }}
{{- if hasPrefix "shoal-pull-" . }}
{{- fail (printf "\n\nbyName.registry names the Secret %s, but hubs can read and delete those that begin with shoal-pull-. Use another name." .) }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "shoal.byName" . }}
{{- $labels := include "shoal.labels" (list . "controller") }}
{{- if not .Values.member.enabled }}
{{- fail "\n\nbyName.namespaces is set, but member.enabled is false, so no Pod of this cluster gets models. Set the value in the members instead." }}
{{- end }}
{{- if not (include "shoal.hasRegistryForPods" .) }}
{{- fail "\n\nbyName.namespaces needs byName.registry here (docs/by-name-fleet.md). The built-in registry serves only a cluster that is its own hub, with its own region, and without hub.engine." }}
{{- end }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: shoal-by-name
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
rules:
- apiGroups: [ack.alibabacloud.com]
  resources: [modeldistributions]
  verbs: [create, delete]
{{- if include "shoal.evicts" . }}
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
{{- end }}
{{- include "shoal.bindForPods" (list . "shoal-by-name" "byName") }}
{{- if include "shoal.hasPolicies" . }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-by-name
  labels: {{- include "shoal.labels" (list . "policy") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [ack.alibabacloud.com]
      apiVersions: ["*"]
      resources: [modeldistributions]
      operations: [CREATE, DELETE]
  matchConditions:
  - name: controller
    expression: request.userInfo.username == "system:serviceaccount:{{ include "shoal.namespace" . }}:shoal-controller"
  validations:
  - expression: request.name.matches("^use-[a-z0-9-]+-[0-9a-f]{16}$")
    message: Shoal creates and deletes only the ModelDistributions of the annotation shoal.dev/use
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-by-name
  labels: {{- include "shoal.labels" (list . "policy") | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-by-name
  validationActions: [Deny]
{{- end }}
{{- end }}

{{- /* Whether there is a registry for the models that Pods name: "true" or "". */ -}}
{{- define "shoal.hasRegistryForPods" -}}
{{- $builtIn := and (include "shoal.hasRegistry" .) (not (include "shoal.engine" .)) (include "shoal.ownRegion" .) }}
{{- if or (include "shoal.fleetRegistry" .) $builtIn }}true{{ end }}
{{- end }}

{{- /* Why byName.namespaces=auto serves no namespace, or "". The text goes into a CEL string. */ -}}
{{- define "shoal.byNameObstacle" -}}
{{- if not .Values.member.enabled -}}
this cluster is only a hub, and its nodes get no models
{{- else if not (include "shoal.hasRegistryForPods" .) -}}
this cluster needs the Helm value byName.registry for that
{{- else if not (dig "clusterWide" true .Values.hub) -}}
with hub.clusterWide=false, the Helm value byName.namespaces has to list the namespaces
{{- else if not (include "shoal.hasPolicies" .) -}}
before Kubernetes 1.30, the Helm value byName.namespaces has to list the namespaces, because the API server calls Shoal for all of their Pods
{{- end }}
{{- end }}

{{- /* The namespaces whose Pods may name models, as JSON. "*" stands for all. */ -}}
{{- define "shoal.byNameNamespaces" -}}
{{- $given := (.Values.byName).namespaces | default list }}
{{- if kindIs "string" $given }}
{{- $given = empty (include "shoal.byNameObstacle" .) | ternary (list "*") list }}
{{- end }}
{{- toJson $given }}
{{- end }}

{{- /* Whether Pods may name models: "true" or "". */ -}}
{{- define "shoal.byName" -}}
{{- if include "shoal.byNameNamespaces" . | fromJsonArray }}true{{ end }}
{{- end }}

{{- /* A CEL expression: Pods may name models in the namespace of the request. byname.Config.checkNamespace is the same. */ -}}
{{- define "shoal.servesNamespace" -}}
{{- $namespaces := include "shoal.byNameNamespaces" . | fromJsonArray -}}
request.namespace in {{ without $namespaces "*" | toJson }}
{{- if has "*" $namespaces }} || !request.namespace.startsWith("kube-") && request.namespace != {{ include "shoal.namespace" . | quote }}{{ end }}
{{- end }}

{{- /* Takes the CEL expression of some metadata, and is true if a line of its annotation has more than separators and a comment. */ -}}
{{- define "shoal.namesModel" -}}
{{ . }}.?annotations[?"shoal.dev/use"].orValue("").matches(r'(?m)^[][\s,"\x27-]*[^][\s,"\x27#-]')
{{- end }}

{{- /* The operator's registry for these models, or "". */ -}}
{{- define "shoal.fleetRegistry" -}}
{{- ((.Values.byName).registry).prefix | default "" }}
{{- end }}

{{- /* Whether the hub's loops run, if only for the annotations of a member: "true" or "". */ -}}
{{- define "shoal.runsHub" -}}
{{- if or .Values.hub.enabled (include "shoal.fleetRegistry" .) }}true{{ end }}
{{- end }}

{{- /* Whether the controller evicts Pods that have missed admission: "true" or "". From 1.30, they are refused. */ -}}
{{- define "shoal.evicts" -}}
{{- if and (include "shoal.byName" .) (.Values.byName).enforce (not (include "shoal.hasPolicies" .)) }}true{{ end }}
{{- end }}

{{- /* The flags of controller and standby. Values are missing after helm upgrade --reuse-values; the flags have the same defaults. */ -}}
{{- define "shoal.byNameArgs" -}}
{{- $flags := dict "models" "models" "endpoints" "endpoints" "roles" "roles" "idleTime" "idle-time"
  "weights" "weights" "maxIdleModels" "max-idle-models" "undoTime" "undo-time"
  "maxModels" "max-models" "maxSize" "max-size" "huggingFaceEndpoint" "hugging-face" "modelScopeEndpoint" "modelscope" }}
- {{ include "shoal.byNameNamespaces" . | fromJsonArray | join "," | print "--by-name-namespaces=" | quote }}
{{- range $name, $value := omit .Values.byName "namespaces" "enforce" "registry" "onlineEndpoint" "drafts" }}
- {{ printf "--by-name-%s=%s" (get $flags $name) (join "," $value) | quote }}
{{- end }}
- --by-name-drafts={{ dig "drafts" true .Values.byName }}
{{- with include "shoal.sharedEndpoint" . }}
- --by-name-shared-endpoint={{ . }}
{{- if $.Values.sharedEndpoint.plainTokens }}
- --by-name-shared-plain-tokens
{{- end }}
{{- end }}
{{- if (.Values.byName.onlineEndpoint).enabled }}
- --by-name-online-endpoint
{{- range $name, $value := omit .Values.byName.onlineEndpoint "enabled" }}
- {{ printf "--by-name-online-%s=%v" $name $value | quote }}
{{- end }}
{{- if semverCompare "<1.29.0-0" .Capabilities.KubeVersion.Version }}
- --by-name-online-no-sidecars
{{- end }}
{{- end }}
{{- end }}
