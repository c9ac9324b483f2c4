{{- if eq (include "shoal.steers" .) "policies" }}
{{- $labels := include "shoal.labels" (list . "policy") }}
{{- $schedule := `object.metadata.?labels[?"shoal.dev/schedule"].or(object.metadata.?annotations[?"shoal.dev/schedule"]).orValue("")` }}
{{- $delay := "cluster-autoscaler.kubernetes.io/pod-scale-up-delay" }}
{{- /*
How new Pods get to the nodes that have their model. The API server evaluates these policies itself, so there is nothing that
could be down. An error in them leaves the Pod as it is. The webhook does the same: change controller/scheduling/admit.go, too.
*/}}
{{- $claim := include "shoal.isThisClaim" . }}
{{- $image := include "shoal.isThisImage" . }}
{{- range list (list "shoal-prefer-nodes" "v1" "PersistentVolumeClaim" $claim) (list "shoal-prefer-image-nodes" "shoal.dev/v1alpha1" "ModelReplica" $image) }}
# A new Pod that mounts a model prefers the nodes that have the model in memory, and then those that have it on disk. The
# controller writes the names of these nodes on each {{ index . 2 }}. This is evaluated for each of them.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: {{ index . 0 }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  paramKind:
    apiVersion: {{ index . 1 }}
    kind: {{ index . 2 }}
  matchConstraints: {{- include "shoal.newPods" $ | nindent 4 }}
  matchConditions:
  {{- include "shoal.leaveToWebhook" $ }}
  - name: mounts-this-model
    expression: >-
      object.spec.?volumes.orValue([]).exists(v, {{ index . 3 }})
  - name: nodes-are-known
    expression: params.metadata.?annotations.orValue({}).exists(a, a in ["shoal.dev/in-memory", "shoal.dev/on-disk"])
  - name: not-switched-off
    expression: {{ $schedule }} != "any"
  # The preferences would outweigh such rules, and Karpenter would drop preferred Pod affinities first.
  - name: no-soft-rules-about-other-pods
    expression: >-
      object.spec.?affinity.?podAffinity.?preferredDuringSchedulingIgnoredDuringExecution.orValue([]).size() == 0 &&
      object.spec.?affinity.?podAntiAffinity.?preferredDuringSchedulingIgnoredDuringExecution.orValue([]).size() == 0 &&
      object.spec.?topologySpreadConstraints.orValue([]).all(c,
        c.whenUnsatisfiable != "ScheduleAnyway" || "shoal.dev/spread" in c.?labelSelector.?matchLabels.orValue({}))
  # Kueue tells the roles in a group of Pods apart by their affinities, unless the Pods have their role already.
  - name: no-role-to-be-found
    expression: >-
      !("kueue.x-k8s.io/pod-group-name" in object.metadata.?labels.orValue({})) &&
      !("kueue.x-k8s.io/pod-group-name" in object.metadata.?annotations.orValue({})) ||
      "kueue.x-k8s.io/role-hash" in object.metadata.?annotations.orValue({})
  variables:
  # The weights of the Pod's own preferences. If the Pod has several models, it may have Shoal's preferences for another one already.
  - name: own
    expression: >-
      object.spec.?affinity.?nodeAffinity.?preferredDuringSchedulingIgnoredDuringExecution.orValue([])
      .filter(t, !t.preference.?matchExpressions.orValue([]).exists(e, e.key == "shoal.dev/node"))
      .map(t, int(t.weight))
  # Karpenter treats the heaviest preference as required. If no new node meets it, "spot, else on-demand" becomes on-demand.
  # So such a Pod first gets an empty preference, which every node meets. It counts as the Pod's own.
  - name: shield
    expression: >-
      variables.own.size() == 0 &&
      object.spec.?affinity.?nodeAffinity.?requiredDuringSchedulingIgnoredDuringExecution.?nodeSelectorTerms.orValue([]).size() > 1
  # The preferences for all models together have at most half the weight of the Pod's weakest own preference.
  - name: weight
    expression: >-
      variables.own.size() == 0 && !variables.shield ? 100 :
      (variables.shield ? 100 : variables.own.min()) / 2 / object.spec.volumes.filter(v, has(v.persistentVolumeClaim) || has(v.image)).size()
  - name: preferences
    expression: >-
      ["shoal.dev/in-memory", "shoal.dev/on-disk"].transformList(i, a, a in params.metadata.annotations && variables.weight / (i + 1) > 0, {
        "weight": dyn(variables.weight / (i + 1)),
        "preference": dyn({"matchExpressions": [
          {"key": dyn("shoal.dev/node"), "operator": dyn("In"), "values": dyn(params.metadata.annotations[a].split(","))}
        ]})
      })
  mutations:
  - patchType: JSONPatch
    jsonPatch:
      expression: >-
        variables.preferences.size() == 0 ? [] :
        {{- include "shoal.nodeAffinity" $ | nindent 8 }} +
        (object.spec.?affinity.?nodeAffinity.?preferredDuringSchedulingIgnoredDuringExecution.hasValue() ? [] :
          [JSONPatch{op: "add", path: "/spec/affinity/nodeAffinity/preferredDuringSchedulingIgnoredDuringExecution", value: []}]) +
        {{- if not ($.Values.steering).keepSpreading }}{{/* a constraint without any effect switches the scheduler's default ones off */}}
        (object.spec.?topologySpreadConstraints.orValue([]).size() > 0 ? [] :
          [JSONPatch{op: "add", path: "/spec/topologySpreadConstraints", value: [{
            "maxSkew": dyn(1), "topologyKey": dyn("kubernetes.io/os"), "whenUnsatisfiable": dyn("ScheduleAnyway"),
            "labelSelector": dyn({"matchLabels": {"shoal.dev/spread": "none"}})
          }]}]) +
        {{- end }}
        (!variables.shield ? [] : [JSONPatch{op: "add", path: "/spec/affinity/nodeAffinity/preferredDuringSchedulingIgnoredDuringExecution/-",
          value: {"weight": dyn(100), "preference": dyn({})}}]) +
        variables.preferences.map(p,
          JSONPatch{op: "add", path: "/spec/affinity/nodeAffinity/preferredDuringSchedulingIgnoredDuringExecution/-", value: p})
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: {{ index . 0 }}
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: {{ index . 0 }}
  paramRef:
    parameterNotFoundAction: Allow
    selector:
      matchExpressions:
      - key: shoal.dev/replica
        operator: Exists
---
{{- end }}
# A Pod with shoal.dev/schedule: required runs only on nodes that have its models. The names of these nodes would not work: a node may be full or
# lost when the Pod is scheduled, and a Pod may be created before its model. So the Pod asks for a label, which the controller
# gives to the nodes that have all models of the Pod. The controller finds the Pod by its label.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: shoal-require-nodes
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  matchConstraints: {{- include "shoal.newPods" . | nindent 4 }}
  matchConditions:
  {{- include "shoal.leaveToWebhook" $ }}
  - name: required
    expression: {{ $schedule }} == "required"
  - name: may-mount-a-model
    expression: object.spec.?volumes.orValue([]).exists(v, has(v.persistentVolumeClaim) || has(v.image))
  variables:
  - name: ownSuffix
    expression: >-
      "-" + object.metadata.?labels[?"statefulset.kubernetes.io/pod-name"].orValue("")
  - name: shared
    expression: >-
      object.spec.volumes.filter(v, has(v.image) ||
        has(v.persistentVolumeClaim) && v.persistentVolumeClaim.claimName != v.name + variables.ownSuffix).map(v, has(v.image) ?
        (["image"] + v.image.reference.lowerAscii().findAll("[a-z0-9]+")).join("-") : v.persistentVolumeClaim.claimName)
  # Any claim may be a model, or become one. The claims that a StatefulSet has made for the Pod count only if it has no others.
  # Otherwise, each of its Pods would need its own label.
  - name: names
    expression: >-
      (variables.shared.size() > 0 ? variables.shared :
      object.spec.volumes.filter(v, has(v.persistentVolumeClaim)).map(v, v.persistentVolumeClaim.claimName)).join(".")
  - name: domain
    expression: >-
      "." + request.namespace + ".models.shoal.dev"
  # Such as qwen3-8b-v1.default.models.shoal.dev/available. The part before the slash may have 253 characters. If the names are longer,
  # only their end is used: the API server would refuse the Pod.
  - name: label
    expression: >-
      (variables.names.size() + variables.domain.size() <= 253 ? variables.names :
        "x" + variables.names.substring(variables.names.size() + variables.domain.size() - 252)) + variables.domain + "/available"
  - name: hasModels
    expression: >-
      {"key": string(variables.label), "operator": "Exists"}
  - name: terms
    expression: object.spec.?affinity.?nodeAffinity.?requiredDuringSchedulingIgnoredDuringExecution.?nodeSelectorTerms.orValue([])
  - name: delay
    expression: object.metadata.?annotations[?"{{ $delay }}"].orValue("876000h")
  mutations:
  # With the delay, Cluster Autoscaler adds no node for the Pod itself. Its placeholder waits for the Pod's own delay.
  - patchType: ApplyConfiguration
    applyConfiguration:
      expression: >-
        Object{metadata: Object.metadata{labels: {"shoal.dev/schedule": "required"}, annotations: variables.delay == "876000h" ?
          {"{{ $delay }}": "876000h"} :
          {"{{ $delay }}": "876000h", "shoal.dev/scale-up-delay": string(variables.delay)}}}
  - patchType: JSONPatch
    jsonPatch:
      # A Pod without an owner may be applied again. That would restore its own terms, and the API server refuses the change.
      # Other Pods get the expression in each of their terms, because a node has to match only one. An empty term matches no node.
      expression: >-
        variables.terms.size() == 0 ?
        {{- include "shoal.nodeAffinity" . | nindent 8 }} +
        [JSONPatch{op: "add", path: "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution",
          value: {"nodeSelectorTerms": [{"matchExpressions": [variables.hasModels]}]}}] :
        object.metadata.?ownerReferences.orValue([]).size() == 0 ?
        (has(object.spec.nodeSelector) ? [] : [JSONPatch{op: "add", path: "/spec/nodeSelector", value: {}}]) +
        [JSONPatch{op: "add", path: "/spec/nodeSelector/" + jsonpatch.escapeKey(variables.label), value: "true"}] :
        variables.terms.transformList(i, t, has(t.matchExpressions) || has(t.matchFields),
          JSONPatch{
            op: "add", path: "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms/" + string(i) +
              "/matchExpressions" + (has(t.matchExpressions) ? "/-" : ""),
            value: has(t.matchExpressions) ? dyn(variables.hasModels) : dyn([variables.hasModels])
          })
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: shoal-require-nodes
  labels: {{- $labels | nindent 4 }}
  {{- include "shoal.commonAnnotations" $ | nindent 2 }}
spec:
  policyName: shoal-require-nodes
{{- end }}
{{- /* Whether the volume v of a Pod is the claim in params, or the image of the ModelReplica in params. */ -}}
{{- define "shoal.isThisClaim" -}}
v.?persistentVolumeClaim.?claimName.orValue("") == params.metadata.name
{{- end }}
{{- define "shoal.isThisImage" -}}
params.spec.volume == "ImageVolume" && has(v.image) && (
        v.image.reference.endsWith("@" + params.spec.reference.split("@")[1]) ||
        v.image.reference == params.spec.reference.split("@")[0] + ":" + params.spec.modelVersion)
{{- end }}
{{- define "shoal.newPods" -}}
resourceRules:
- apiGroups: [""]
  apiVersions: [v1]
  resources: [pods]
  operations: [CREATE]
{{- end }}
{{- /* Patches by which a Pod has a node affinity, even if it is empty. */ -}}
{{- define "shoal.nodeAffinity" -}}
(object.spec.?affinity.hasValue() ? [] : [JSONPatch{op: "add", path: "/spec/affinity", value: {}}]) +
(object.spec.?affinity.?nodeAffinity.hasValue() ? [] : [JSONPatch{op: "add", path: "/spec/affinity/nodeAffinity", value: {}}])
{{- end }}
{{- /* Policies run before the webhook has added the volumes of shoal.dev/use, so it steers all Pods that it sees. */ -}}
{{- define "shoal.leaveToWebhook" -}}
{{- with include "shoal.annotationNamespaces" . | fromJsonArray }}
  - name: no-models-by-name
    expression: >-
      !({{ include "shoal.hasAnnotation" $ }}){{ if not (has "*" .) }} || !(request.namespace in {{ toJson . }}){{ end }}
{{- end }}
{{- end }}
