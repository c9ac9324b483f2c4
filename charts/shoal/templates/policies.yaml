{{- if include "shoal.hasPolicies" . }}
{{- $labels := include "shoal.labels" (list . "policy") }}
{{- $account := printf "system:serviceaccount:%s:shoal-" (include "shoal.namespace" .) }}
{{- /*
Restrictions that RBAC cannot express. docs/security.md says what takes their place before Kubernetes 1.30.
*/}}
# Shoal's accounts write Secrets for pulling images, and the controller also its certificate authority and the tokens of
# shoal cluster add. Other Secrets of this namespace have credentials of other clusters. Whoever can patch a Secret can also
# read it, because the answer to a patch is the whole object; whoever can create any Secret can have a token of every account
# here. They may also delete the Secrets NAMESPACE.NAME.pull, which the hub of release 0.0.1 has written.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-secrets
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      resources: [secrets]
      operations: [CREATE, UPDATE, DELETE]
  matchConditions:
  - name: account
    expression: >-
      request.userInfo.username in ["{{ $account }}hub", "{{ $account }}controller"]
  validations:
  - expression: >-
      request.name.startsWith("shoal-pull-") && (object == null ? oldObject : object).type == "kubernetes.io/dockerconfigjson" ||
      object == null && request.name.endsWith(".pull") && has(oldObject.metadata.labels) && "shoal.dev/hub" in oldObject.metadata.labels ||
      request.userInfo.username == "{{ $account }}controller" && (request.name == "shoal-ca"
      {{- if and .Values.hub.enabled (not (include "shoal.engine" .)) }} || request.operation == "UPDATE" &&
      has(oldObject.metadata.annotations) && "shoal.dev/cluster-id" in oldObject.metadata.annotations
      {{- end }})
    message: Shoal writes only Secrets of the type kubernetes.io/dockerconfigjson whose names begin with shoal-pull-
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-secrets
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-secrets
  validationActions: [Deny]
{{- if include "shoal.hasRegistry" . }}
---
# The annotation shoal.dev/upload is a login for the built-in registry. The right to change a ModelDistribution is not enough
# to get one.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-uploads
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [ack.alibabacloud.com]
      apiVersions: ["*"]
      resources: [modeldistributions]
      operations: [UPDATE]
  matchConditions:
  - name: new-login
    expression: >-
      has(object.metadata.annotations) && "shoal.dev/upload" in object.metadata.annotations &&
      !(has(oldObject.metadata.annotations) && "shoal.dev/upload" in oldObject.metadata.annotations &&
      oldObject.metadata.annotations["shoal.dev/upload"] == object.metadata.annotations["shoal.dev/upload"])
  validations:
  - expression: >-
      authorizer.group("ack.alibabacloud.com").resource("modeldistributions").namespace(request.namespace).check("create").allowed()
    message: uploading, signing or pulling a model needs the right to create ModelDistributions in its namespace
    reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-uploads
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-uploads
  validationActions: [Deny]
{{- end }}
{{- if .Values.member.enabled }}
---
# With its token, a hub gets only tokens that end within 30 days, and that shoal cluster remove revokes.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-hub-tokens
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      resources: [serviceaccounts/token]
      operations: [CREATE]
  matchConditions:
  - name: hub
    expression: >-
      request.userInfo.username == "{{ $account }}hub" &&
      !(request.namespace == "{{ include "shoal.namespace" . }}" && request.name == "shoal-viewer")
  validations:
  - expression: >-
      has(object.spec.boundObjectRef) && dyn(object.spec.boundObjectRef) != null && object.spec.boundObjectRef.kind == "Secret" &&
      object.spec.boundObjectRef.name.startsWith("shoal-hub-") && object.spec.expirationSeconds <= 2592000
    message: a hub gets only tokens for up to 30 days that are bound to its Secret shoal-hub-*
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-hub-tokens
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-hub-tokens
  validationActions: [Deny]
---
# The controller can create only volumes of Shoal's driver, and of its own Datasets. With others, Pods could get any folder of a
# node. It can change and delete only volumes that Shoal has created, delete the claim of a lost mirror, and
# set the reclaim policy Retain for the volume of the built-in registry.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-volumes
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      resources: [persistentvolumes, persistentvolumeclaims]
      operations: [CREATE, UPDATE, DELETE]
  matchConditions:
  - name: controller
    expression: >-
      request.userInfo.username == "{{ $account }}controller"
  - name: does-more-than-retain-the-registrys-volume
    expression: >-
      !(request.resource.resource == "persistentvolumes" && request.operation == "UPDATE" &&
      oldObject.spec.?claimRef.?name.orValue("") == "shoal-registry" &&
      oldObject.spec.?claimRef.?namespace.orValue("") == "{{ include "shoal.namespace" . }}" &&
      object.spec.persistentVolumeReclaimPolicy == "Retain" && size(dyn(object.spec)) == size(dyn(oldObject.spec)) &&
      dyn(object.spec).all(k, k == "persistentVolumeReclaimPolicy" || dyn(oldObject.spec)[?k] == dyn(object.spec)[?k]) &&
      object.metadata.?labels == oldObject.metadata.?labels && object.metadata.?annotations == oldObject.metadata.?annotations)
  validations:
  - expression: >-
      oldObject == null || has(oldObject.metadata.labels) && "shoal.dev/replica" in oldObject.metadata.labels ||
      request.name == "shoal-registry" &&
      (request.resource.resource == "persistentvolumes" || request.namespace == "{{ include "shoal.namespace" . }}") ||
      object == null && request.resource.resource == "persistentvolumeclaims" &&
      request.namespace == "{{ include "shoal.namespace" . }}" && request.name.matches("^models-shoal-mirror-[0-9]+$")
    message: the controller changes only volumes with the label shoal.dev/replica
  - expression: >-
      request.resource.resource != "persistentvolumes" || object == null || has(object.spec.csi) && object.spec.csi.driver == "csi.shoal.dev"
      {{- if include "shoal.hasFluid" . }} ||
      has(object.spec.csi) && object.spec.csi.driver == "fuse.csi.fluid.io" &&
      object.spec.csi.volumeAttributes.all(k, k in ["fluid_path", "mount_type", "runtime_name", "runtime_namespace", "node_publish_method"]) &&
      object.spec.csi.volumeAttributes.fluid_path.matches(
      "^(/[A-Za-z0-9_][A-Za-z0-9._-]*)*/thin/[a-z0-9-]+/[a-z0-9-]+-[0-9a-f]{8}/thin-fuse$")
      {{- end }}
    message: the controller makes only volumes of the CSI driver csi.shoal.dev
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-volumes
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-volumes
  validationActions: [Deny]
{{- end }}
{{- if and .Values.member.enabled .Values.member.createNamespaces }}
---
# The controller cannot exempt a namespace from the cluster's rules for Pods.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-namespaces
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      resources: [namespaces]
      operations: [CREATE]
  matchConditions:
  - name: controller
    expression: >-
      request.userInfo.username == "{{ $account }}controller"
  validations:
  - expression: >-
      !request.name.startsWith("kube-") &&
      object.metadata.?labels[?"pod-security.kubernetes.io/enforce"].orValue("") != "privileged"
    message: the controller creates no privileged namespaces, and none that begin with kube-
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-namespaces
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-namespaces
  validationActions: [Deny]
{{- end }}
{{- if include "shoal.steers" . }}
---
# The controller can change nothing of a node except the labels that steer Pods.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-nodes
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      resources: [nodes]
      operations: [UPDATE]
  matchConditions:
  - name: controller
    expression: >-
      request.userInfo.username == "{{ $account }}controller"
  variables:
  - name: now
    expression: object.metadata.?labels.orValue({})
  - name: before
    expression: oldObject.metadata.?labels.orValue({})
  validations:
  - expression: >-
      object.spec == oldObject.spec &&
      object.metadata.?annotations == oldObject.metadata.?annotations &&
      object.metadata.?finalizers == oldObject.metadata.?finalizers &&
      object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences &&
      [variables.now, variables.before].all(labels, labels.all(k,
      k == "shoal.dev/node" || k.endsWith(".models.shoal.dev/available") || k.endsWith(".models.shoal.dev/expected") ||
      k in variables.now && k in variables.before && variables.now[k] == variables.before[k]))
    message: the controller changes only labels of nodes that end with .models.shoal.dev/available or /expected, and shoal.dev/node
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-nodes
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-nodes
  validationActions: [Deny]
{{- end }}
{{- if or (include "shoal.nominates" .) (.Values.compileCaches).namespaces }}
---
# Apart from its choice of a compile cache, the controller can change only Pods that have got its scheduling gate, and only
# until they have a node. The status of Pods in this namespace is left to the policy shoal-placeholders.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-pods
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      resources: [pods, pods/status]
      operations: [UPDATE]
  matchConditions:
  - name: controller
    expression: >-
      request.userInfo.username == "{{ $account }}controller"
  validations:
  - expression: >-
      !has(oldObject.spec.nodeName) && has(oldObject.metadata.labels) && "shoal.dev/nominate" in oldObject.metadata.labels
      {{- if include "shoal.hasPlaceholders" . }} ||
      request.namespace == "{{ include "shoal.namespace" . }}" && request.?subResource.orValue("") == "status"
      {{- end }}
      {{- if (.Values.compileCaches).namespaces }} ||
      oldObject.metadata.?annotations[?"shoal.dev/cache"].hasValue() && request.?subResource.orValue("") == "" &&
      object.spec == oldObject.spec &&
      {{- range list "labels" "ownerReferences" "finalizers" }}
      object.metadata.?{{ . }} == oldObject.metadata.?{{ . }} &&
      {{- end }}
      [object, oldObject].all(pod, pod.metadata.annotations.all(key,
      key == "shoal.dev/cache-choice" || object.metadata.annotations[?key] == oldObject.metadata.annotations[?key]))
      {{- end }}
    message: the controller changes only Pods with the label shoal.dev/nominate that have no node, or their choice of a cache
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-pods
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-pods
  validationActions: [Deny]
{{- end }}
{{- end }}
