---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  name: modelreplicas.shoal.dev
spec:
  group: shoal.dev
  names:
    kind: ModelReplica
    listKind: ModelReplicaList
    plural: modelreplicas
    shortNames:
    - mr
    singular: modelreplica
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.modelName
      name: Model
      type: string
    - jsonPath: .spec.modelVersion
      name: Version
      type: string
    - jsonPath: .spec.volume
      name: Volume
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.warm
      name: Warm
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          ModelReplica is one version of one model, as one cluster is asked to hold it.

          Its name is NAMESPACE.NAME of the ModelDistribution on the hub: a namespace has no dot, so two of them never
          meet.
        properties:
          apiVersion:
            description: |-
              APIVersion defines the versioned schema of this representation of an object.
              Servers should convert recognized schemas to the latest internal value, and
              may reject unrecognized values.
              More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#resources
            type: string
          kind:
            description: |-
              Kind is a string value representing the REST resource this object represents.
              Servers may infer this from the endpoint the client submits requests to.
              Cannot be updated.
              In CamelCase.
              More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds
            type: string
          metadata:
            type: object
          spec:
            description: What the hub asks of the cluster.
            properties:
              bytes:
                description: The image's size in bytes; it becomes the volume's capacity.
                format: int64
                minimum: 0
                type: integer
              claimName:
                description: 'The name of the PVC in each of the namespaces: that
                  of the ModelDistribution.'
                maxLength: 63
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: 'give the name of the PVC: lower-case letters, digits,
                    ''-'' and ''.'''
                  rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
              modelName:
                description: The model's name.
                maxLength: 64
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: 'modelName becomes part of an image''s name: use lower-case
                    letters and digits, joined by ''.'', ''_'' or ''-'', for example
                    qwen3-8b'
                  rule: self.matches('^[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*$')
              modelVersion:
                description: The model's version.
                maxLength: 118
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: 'modelVersion becomes an image''s tag: use letters, digits,
                    ''_'', ''.'' and ''-'', and begin with none of ''.'' and ''-'',
                    for example v1'
                  rule: self.matches('^[A-Za-z0-9_][A-Za-z0-9._-]*$')
                - message: 'tags that end in -modelpack, or are sha256- and a digest,
                    are written beside each image: use another modelVersion'
                  rule: '!self.endsWith(''-modelpack'') && !self.matches(''^sha256-[0-9a-f]{64}$'')'
              namespaces:
                description: 'The namespaces that get a PVC: that of the ModelDistribution,
                  and targets.clusters.namespaces.'
                items:
                  description: NamespaceName is the name of a namespace.
                  maxLength: 63
                  minLength: 1
                  type: string
                  x-kubernetes-validations:
                  - message: 'give a namespace''s name: lower-case letters, digits
                      and ''-'''
                    rule: self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
                maxItems: 65
                minItems: 1
                type: array
                x-kubernetes-list-type: set
              paused:
                description: Nothing new is begun while it is true; what is there
                  stays, and is served.
                type: boolean
              preloadConfig:
                description: 'Which nodes get it before a Pod asks. Without it: none.'
                properties:
                  nodeSelector:
                    additionalProperties:
                      description: LabelValue is the value of a label.
                      maxLength: 63
                      type: string
                      x-kubernetes-validations:
                      - message: 'no node can have this label value: letters and digits,
                          with ''-'', ''_'' and ''.'' between them'
                        rule: self.matches('^([A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?)?$')
                    description: 'Labels that a node must have. Without it: every
                      node that runs Shoal.'
                    maxProperties: 16
                    type: object
                  nodes:
                    description: 'Ours. How many of the matching nodes of each cluster
                      get it. Without it: all.'
                    format: int32
                    maximum: 100000
                    minimum: 1
                    type: integer
                  priority:
                    description: Ours. Models of higher priority arrive first, and
                      are the last to lose their place.
                    format: int32
                    maximum: 1000
                    minimum: -1000
                    type: integer
                  tier:
                    default: Memory
                    description: 'Ours. Disk, or Memory: the files are also kept in
                      the page cache as far as the node''s memory allows.'
                    enum:
                    - Disk
                    - Memory
                    type: string
                type: object
              pullSecret:
                description: |-
                  The Secret (kubernetes.io/dockerconfigjson) in Shoal's own namespace by which the cluster pulls.
                  Without it: anonymously.
                maxLength: 253
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: 'give the name of a Secret in this object''s namespace:
                    lower-case letters, digits, ''-'' and ''.'''
                  rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
              reference:
                description: |-
                  The image as this cluster pulls it: host/repository@sha256:digest. The registry may change, the
                  digest not.
                maxLength: 512
                type: string
                x-kubernetes-validations:
                - message: 'give the image by its digest, and without a tag: host/repository@sha256:digest'
                  rule: self.matches('^([A-Za-z0-9.-]+|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)+@sha256:[0-9a-f]{64}$')
              volume:
                description: How Pods mount it.
                enum:
                - CSI
                - ImageVolume
                - Fluid
                type: string
            required:
            - bytes
            - claimName
            - modelName
            - modelVersion
            - namespaces
            - reference
            - volume
            type: object
            x-kubernetes-validations:
            - message: 'a replica is one image under one name: delete it and create
                one for the other modelName, modelVersion, claimName or digest'
              rule: self.modelName == oldSelf.modelName && self.modelVersion == oldSelf.modelVersion
                && self.claimName == oldSelf.claimName && self.reference.split('@')[1]
                == oldSelf.reference.split('@')[1]
          status:
            description: How far the cluster is.
            properties:
              conditions:
                description: VolumesReady, Preloaded and Ready.
                items:
                  description: Condition contains details for one aspect of the current
                    state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: |-
                        lastTransitionTime is the last time the condition transitioned from one status to another.
                        This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: |-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: |-
                        observedGeneration represents the .metadata.generation that the condition was set based upon.
                        For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date
                        with respect to the current state of the instance.
                      format: int64
                      minimum: 0
                      type: integer
                    reason:
                      description: |-
                        reason contains a programmatic identifier indicating the reason for the condition's last transition.
                        Producers of specific condition types may define expected values and meanings for this field,
                        and whether the values are considered a guaranteed API.
                        The value should be a CamelCase string.
                        This field may not be empty.
                      maxLength: 1024
                      minLength: 1
                      pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      maxLength: 316
                      pattern: ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              nodes:
                description: How many nodes hold the model.
                properties:
                  failed:
                    description: That cannot get on without help.
                    format: int32
                    type: integer
                  failures:
                    description: Why, for the first 16 of them.
                    items:
                      description: NodeFailure is why a node does not get on.
                      properties:
                        message:
                          description: What happened, and what to do.
                          type: string
                        node:
                          description: The node's name.
                          type: string
                        reason:
                          description: Why, in one CamelCase word, for example DiskFull.
                          type: string
                      required:
                      - node
                      - reason
                      type: object
                    maxItems: 16
                    type: array
                    x-kubernetes-list-map-keys:
                    - node
                    x-kubernetes-list-type: map
                  inMemory:
                    description: That have all of it in the page cache too, as measured.
                    format: int32
                    type: integer
                  onDisk:
                    description: That have all of it on disk, verified.
                    format: int32
                    type: integer
                  wanted:
                    description: That are to hold it.
                    format: int32
                    type: integer
                type: object
              observedGeneration:
                description: The generation of the spec that all of this is about.
                format: int64
                type: integer
              warm:
                description: Nodes that hold the model at the wanted tier, of all
                  that are to, for example 12/12.
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
