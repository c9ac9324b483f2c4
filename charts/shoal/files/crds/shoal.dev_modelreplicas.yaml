---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  labels:
    app.kubernetes.io/part-of: shoal
  name: modelreplicas.shoal.dev
spec:
  group: shoal.dev
  names:
    kind: ModelReplica
    listKind: ModelReplicaList
    plural: modelreplicas
    shortNames:
    - mrep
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
    - jsonPath: .status.inMemory
      name: In Memory
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          ModelReplica is one version of a model in one cluster.

          Its name is NAMESPACE.NAME of the ModelDistribution on the hub. Names are unique, because the names of
          namespaces contain no dots.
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
            description: The desired state. The hub writes it.
            properties:
              acrInstance:
                description: |-
                  The ID of the ACR instance that has the image. If there is no pullSecret, the mirror gets temporary tokens for
                  this instance.
                maxLength: 64
                type: string
              bytes:
                description: The size of the image in bytes. It is the capacity of
                  the volumes.
                format: int64
                minimum: 0
                type: integer
              claimName:
                description: The name of the PVC in each namespace. It is the name
                  of the ModelDistribution.
                maxLength: 63
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: 'give the name of the PVC: lower-case letters, digits,
                    ''-'' and ''.'''
                  rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
              commit:
                description: The commit of the model hub from which the image was
                  packed. A cache shows the files under it.
                pattern: ^[0-9a-f]{40}([0-9a-f]{24})?$
                type: string
              compileCache:
                description: 'For which containers the model is a compile cache. Default:
                  it is none.'
                properties:
                  bytes:
                    description: The size of the unpacked cache. Unpacking never writes
                      more.
                    format: int64
                    maximum: 34359738368
                    minimum: 1
                    type: integer
                  folders:
                    description: The saved folders.
                    items:
                      description: CacheFolder is a folder of a compile cache.
                      properties:
                        closedParent:
                          description: A folder above it that other users cannot enter,
                            such as /root. For them, the cache takes its place.
                          maxLength: 512
                          type: string
                        owner:
                          description: The ID of the user who can enter closedParent.
                          format: int64
                          type: integer
                        path:
                          description: Its absolute path in the container.
                          maxLength: 512
                          type: string
                      required:
                      - path
                      type: object
                    maxItems: 32
                    minItems: 1
                    type: array
                  hardware:
                    additionalProperties:
                      type: string
                    description: The labels of the node that name its architecture
                      and its type of GPU.
                    maxProperties: 16
                    type: object
                  image:
                    description: The engine's image, as the Pod has named it.
                    maxLength: 512
                    minLength: 1
                    type: string
                  imageDigest:
                    description: The digest of that image, as the kubelet has reported
                      it.
                    pattern: ^sha256:[0-9a-f]{64}$
                    type: string
                  imageUser:
                    description: The ID of the image's user, unless the Pod had a
                      runAsUser.
                    format: int64
                    maximum: 2147483647
                    minimum: 0
                    type: integer
                  models:
                    description: The claims, images and arguments that name the container's
                      models, sorted. A digest follows if it is known.
                    items:
                      maxLength: 512
                      type: string
                    maxItems: 64
                    type: array
                  savedAt:
                    description: When it was saved. Of the versions that fit, a Pod
                      gets the newest.
                    format: date-time
                    type: string
                  variables:
                    additionalProperties:
                      type: string
                    description: The variables with which programs find these folders.
                    maxProperties: 32
                    type: object
                required:
                - bytes
                - folders
                - image
                - imageDigest
                - savedAt
                type: object
              earlierImages:
                description: |-
                  The digests of images in the same repository that a refresh has replaced. Nodes may still read them, for the
                  Pods that have mounted them.
                items:
                  pattern: ^sha256:[0-9a-f]{64}$
                  type: string
                maxItems: 16
                type: array
                x-kubernetes-list-type: set
              ecrRole:
                description: Whether the mirror may get temporary tokens for Amazon
                  ECR with its own role, if there is no pullSecret.
                type: boolean
              huggingFaceName:
                description: 'The name under which the PVCs show the model as a cache
                  of Hugging Face. Default: they show the files themselves.'
                maxLength: 193
                type: string
                x-kubernetes-validations:
                - message: give the name of a model as OWNER/NAME, such as Qwen/Qwen3-8B
                  rule: self.matches('^([A-Za-z0-9_]([-A-Za-z0-9_.]{0,94}[A-Za-z0-9_])?(/|$)){1,2}$')
                    && !self.endsWith('/') && !self.contains('--') && !self.contains('..')
              modelName:
                description: The name of the model.
                maxLength: 64
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: 'modelName becomes part of an image''s name: use lower-case
                    letters and digits, joined by ''.'', ''_'' or ''-'', for example
                    qwen3-8b'
                  rule: self.matches('^[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*$')
              modelScopeName:
                description: The name under which the PVCs show the model as a cache
                  of ModelScope.
                maxLength: 193
                type: string
                x-kubernetes-validations:
                - message: give the name of a model as OWNER/NAME, such as Qwen/Qwen3-8B
                  rule: self.matches('^([A-Za-z0-9_]([-A-Za-z0-9_.]{0,94}[A-Za-z0-9_])?(/|$)){1,2}$')
                    && !self.endsWith('/') && !self.contains('--') && !self.contains('..')
              modelVersion:
                description: The version of the model.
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
                description: 'The namespaces that get a PVC: the namespace of the
                  ModelDistribution, and targets.clusters.namespaces.'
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
                description: If true, nothing new is started for this model. What
                  exists stays, and Pods can use it.
                type: boolean
              preloadConfig:
                description: 'The nodes that preload the model. Default: none.'
                properties:
                  imagePullSecret:
                    description: |-
                      Shoal: The Secret (kubernetes.io/dockerconfigjson) with which mirrors read these images. Only its entries for them
                      are copied to the clusters. Pods still need their own login. Default: the model's login in the model's registry,
                      else the mirror's own credentials, or none.
                    maxLength: 253
                    minLength: 1
                    type: string
                    x-kubernetes-validations:
                    - message: 'give the name of a Secret in this object''s namespace:
                        lower-case letters, digits, ''-'' and ''.'''
                      rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                  images:
                    description: 'Shoal: Container images that these nodes fetch with
                      the model, such as vllm/vllm-openai:v0.11.0.'
                    items:
                      description: ContainerImage is the name of an image, as in a
                        Pod.
                      maxLength: 400
                      type: string
                      x-kubernetes-validations:
                      - message: give an image as a Pod names it, without https://,
                          for example vllm/vllm-openai:v0.11.0
                        rule: self.matches('^(([A-Za-z0-9.-]+|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?/)?[a-z0-9]+(([./]|_|__|-+)[a-z0-9]+)*(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,127})?(@sha256:[0-9a-f]{64})?$')
                    maxItems: 8
                    minItems: 1
                    type: array
                    x-kubernetes-list-type: set
                  nodeCount:
                    description: 'Shoal: How many of the matching nodes of each cluster
                      preload the model. Default: all.'
                    format: int32
                    maximum: 100000
                    minimum: 1
                    type: integer
                  nodeSelector:
                    additionalProperties:
                      description: LabelValue is the value of a label.
                      maxLength: 63
                      type: string
                      x-kubernetes-validations:
                      - message: 'no node can have this label value: letters and digits,
                          with ''-'', ''_'' and ''.'' between them'
                        rule: self.matches('^([A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?)?$')
                    description: 'The labels of the nodes. Default: all nodes that
                      run Shoal.'
                    maxProperties: 16
                    type: object
                  nodes:
                    description: |-
                      Shoal: An earlier name of nodeCount.

                      Deprecated: use nodeCount.
                    format: int32
                    maximum: 100000
                    minimum: 1
                    type: integer
                  priority:
                    description: 'Shoal: Models with a higher priority are fetched
                      first, and are the last to be evicted.'
                    format: int32
                    maximum: 1000
                    minimum: -1000
                    type: integer
                  tier:
                    description: |-
                      Shoal: Where a node must have the model to count as preloaded: Disk, or Memory for both disk and memory.
                      Default: the disk is enough, and the model is also kept in memory if there is room. With Disk, it is not kept
                      in memory.
                    enum:
                    - Disk
                    - Memory
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'nodes is an earlier name of nodeCount: remove it'
                  rule: '!has(self.nodeCount) || !has(self.nodes) || self.nodeCount
                    == self.nodes'
                - message: 'imagePullSecret is the login for images: give images,
                    or remove it'
                  rule: '!has(self.imagePullSecret) || has(self.images)'
              pullSecret:
                description: |-
                  The Secret (kubernetes.io/dockerconfigjson) with which the region's mirror pulls the image. The hub writes it
                  into the namespace of Shoal in this cluster. A name NAMESPACE.NAME.pull is accepted too.
                maxLength: 253
                type: string
                x-kubernetes-validations:
                - message: give the name of a Secret that begins with shoal-pull-
                  rule: self.matches('^shoal-pull-[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
                    || self.matches('^[-a-z0-9]+[.][-a-z0-9.]+[.]pull$')
              pullSecretOnlyForImages:
                description: Whether pullSecret has only the logins for preloadConfig.images.
                  The model is then read as without it.
                type: boolean
              reference:
                description: |-
                  The image that this cluster pulls, as host/repository@sha256:digest. The registry may change, the digest must
                  not.
                maxLength: 512
                type: string
                x-kubernetes-validations:
                - message: 'give the image by its digest, and without a tag: host/repository@sha256:digest'
                  rule: self.matches('^([A-Za-z0-9.-]+|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)+@sha256:[0-9a-f]{64}$')
              revision:
                description: The branch or tag that the source names. A cache shows
                  the files under it, too.
                maxLength: 128
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: give a branch, tag or commit of the model, for example
                    main
                  rule: self.matches('^[A-Za-z0-9_]([A-Za-z0-9._/-]*[A-Za-z0-9_])?$')
                    && !self.contains('..')
              volume:
                description: How Pods mount the model.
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
            default:
              observedGeneration: 0
            description: |-
              The current state. The cluster writes it.
              Its default keeps Helm and Flux from taking a new object for ready.
            properties:
              claimUnused:
                description: Whether the cluster has found no Pod that names one of
                  the PVCs and has not ended. It looks only for checkpoints.
                type: boolean
              conditions:
                description: VolumesReady, ImageReadable, Preloaded, Ready, Healthy,
                  Signed and Stalled.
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
              downloading:
                description: Whether a node is downloading the model. Meanwhile, copies
                  to registries that no cluster needs have to wait.
                type: boolean
              draft:
                description: What has become of the draft that spec.reference names.
                  It is empty until the cluster has looked for a node.
                type: string
              draftProblem:
                description: Why no node gets the draft at the moment.
                type: string
              earlierImages:
                additionalProperties:
                  description: ImageUsers are the Pods that have mounted an image
                    or wait for it, as their nodes report.
                  properties:
                    podCount:
                      description: The number of Pods that use the image.
                      format: int32
                      type: integer
                    pods:
                      description: Up to 16 of these Pods, as NAMESPACE/NAME.
                      items:
                        type: string
                      type: array
                      x-kubernetes-list-type: atomic
                  type: object
                description: The Pods that use each of spec.earlierImages. An image
                  is missing until they are counted.
                type: object
              inMemory:
                description: Nodes that have the complete model in memory, of all
                  nodes that should preload it, for example 11/12.
                type: string
              nodes:
                description: The nodes that should preload the model.
                properties:
                  failed:
                    description: Nodes that cannot get the model without help.
                    format: int32
                    type: integer
                  failures:
                    description: The errors of up to 16 of these nodes. A ModelDistribution
                      lists at most 64 nodes of all clusters together.
                    items:
                      description: NodeFailure is why a node cannot get the model.
                      properties:
                        message:
                          description: What happened, and what to do.
                          type: string
                        node:
                          description: The name of the node.
                          type: string
                        reason:
                          description: 'The reason in one CamelCase word: TransferFailed
                            or NotSigned. The message says what happened.'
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
                    description: Nodes that also have the complete model in memory,
                      as measured in the page cache.
                    format: int32
                    type: integer
                  onDisk:
                    description: Nodes that have the complete, verified model on disk.
                    format: int32
                    type: integer
                  preferred:
                    description: Whether new Pods prefer the nodes that have the model.
                    type: boolean
                  readyAt:
                    description: When the last node is expected to have the model.
                      Empty if all nodes have it, or if there is no estimate.
                    format: date-time
                    type: string
                  secondCopies:
                    description: |-
                      Nodes on which containerd has a second copy of an image volume, instead of links to Shoal's files. The condition
                      Preloaded of the cluster's ModelReplica says why.
                    format: int32
                    type: integer
                  throttled:
                    description: Nodes that throttle the transfer, because Pods there
                      wait for CPU, disk or memory.
                    format: int32
                    type: integer
                  wanted:
                    description: All of these nodes.
                    format: int32
                    type: integer
                  withImages:
                    description: 'Nodes that have all of preloadConfig.images: in
                      containerd, or a private image in Shoal''s store.'
                    format: int32
                    type: integer
                type: object
              observedGeneration:
                description: The generation of the spec that this status describes.
                  It is 0 until the cluster has seen the object.
                format: int64
                type: integer
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
