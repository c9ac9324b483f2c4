---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  name: modeldistributions.ack.alibabacloud.com
spec:
  group: ack.alibabacloud.com
  names:
    kind: ModelDistribution
    listKind: ModelDistributionList
    plural: modeldistributions
    shortNames:
    - md
    singular: modeldistribution
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.modelName
      name: Model
      type: string
    - jsonPath: .spec.modelVersion
      name: Version
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.summary.packed
      name: Packed
      type: string
    - jsonPath: .status.summary.registries
      name: Registries
      type: string
    - jsonPath: .status.summary.clusters
      name: Clusters
      type: string
    - jsonPath: .status.summary.warm
      name: Warm
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          ModelDistribution is one version of one model: where its files lie, and the registries and clusters
          that are to have it.

          The object's name becomes the PVC's, and part of label values.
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
            description: What is wanted.
            properties:
              deletionPolicy:
                default: Retain
                description: Ours. What becomes of the images when this object is
                  deleted. Volumes and the nodes' copies always go.
                enum:
                - Retain
                - Delete
                type: string
              modelName:
                description: The model's name; it becomes the last part of the repository
                  in every registry.
                maxLength: 64
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: 'modelName becomes part of an image''s name: use lower-case
                    letters and digits, joined by ''.'', ''_'' or ''-'', for example
                    qwen3-8b'
                  rule: self.matches('^[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*$')
              modelSource:
                description: Where the model's files come from.
                properties:
                  exclude:
                    description: Ours. Files that match one of these are left out,
                      whatever include says.
                    items:
                      description: |-
                        Glob is a pattern of file names or, with a '/', of paths. What other tools give a meaning to, and we do
                        not, is refused rather than taken literally.
                      maxLength: 256
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                      - message: give a pattern of a file's name or of its path from
                          the source's folder on, without a leading '/', '.', '..',
                          brackets, braces and backslashes, for example *.safetensors
                        rule: '!self.startsWith(''/'') && !self.matches(''(^|/)[.]{1,2}(/|$)'')
                          && !self.matches(r''[][{}\\[:cntrl:]]'')'
                    maxItems: 32
                    minItems: 1
                    type: array
                    x-kubernetes-list-type: atomic
                  huggingFace:
                    description: Ours. A model of Hugging Face.
                    properties:
                      endpoint:
                        description: 'Where the hub, or a mirror of it, is reached.
                          Without it: https://huggingface.co.'
                        maxLength: 255
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give the endpoint as a host or an http(s) URL,
                            without user or query, for example oss-cn-hangzhou-internal.aliyuncs.com
                          rule: self.matches('^(https?://)?([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$')
                      model:
                        description: The model, as owner/name.
                        maxLength: 192
                        type: string
                        x-kubernetes-validations:
                        - message: give the model as owner/name, for example Qwen/Qwen3-8B,
                            without the hub's address
                          rule: self.matches('^([A-Za-z0-9_][A-Za-z0-9._-]*/)?[A-Za-z0-9_][A-Za-z0-9._-]*$')
                      revision:
                        default: main
                        description: A branch, tag or commit. It is resolved to a
                          commit once, which status.revision shows.
                        maxLength: 128
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give a branch, tag or commit of the model, for
                            example main
                          rule: self.matches('^[A-Za-z0-9_]([A-Za-z0-9._/-]*[A-Za-z0-9_])?$')
                            && !self.contains('..')
                      secret:
                        description: 'The Secret with the access token, under the
                          key token. Without it: public models.'
                        maxLength: 253
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: 'give the name of a Secret in this object''s namespace:
                            lower-case letters, digits, ''-'' and ''.'''
                          rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                    required:
                    - model
                    type: object
                  include:
                    description: |-
                      Ours. Only files that match one of these are taken; all, if there are none. A pattern without '/' is
                      compared with the file's name, in whatever folder it is; one with '/' with the whole path from the
                      source's folder on. '*' stands for anything but '/', '**' for anything, '?' for one character but '/'.
                    items:
                      description: |-
                        Glob is a pattern of file names or, with a '/', of paths. What other tools give a meaning to, and we do
                        not, is refused rather than taken literally.
                      maxLength: 256
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                      - message: give a pattern of a file's name or of its path from
                          the source's folder on, without a leading '/', '.', '..',
                          brackets, braces and backslashes, for example *.safetensors
                        rule: '!self.startsWith(''/'') && !self.matches(''(^|/)[.]{1,2}(/|$)'')
                          && !self.matches(r''[][{}\\[:cntrl:]]'')'
                    maxItems: 32
                    minItems: 1
                    type: array
                    x-kubernetes-list-type: atomic
                  modelScope:
                    description: Ours. A model of ModelScope.
                    properties:
                      endpoint:
                        description: 'Where the hub is reached. Without it: https://modelscope.cn.'
                        maxLength: 255
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give the endpoint as a host or an http(s) URL,
                            without user or query, for example oss-cn-hangzhou-internal.aliyuncs.com
                          rule: self.matches('^(https?://)?([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$')
                      model:
                        description: The model, as owner/name.
                        maxLength: 192
                        type: string
                        x-kubernetes-validations:
                        - message: give the model as owner/name, for example Qwen/Qwen3-8B
                          rule: self.contains('/')
                        - message: give the model as owner/name, for example Qwen/Qwen3-8B,
                            without the hub's address
                          rule: self.matches('^([A-Za-z0-9_][A-Za-z0-9._-]*/)?[A-Za-z0-9_][A-Za-z0-9._-]*$')
                      revision:
                        default: master
                        description: A branch, tag or commit. It is resolved to a
                          commit once, which status.revision shows.
                        maxLength: 128
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give a branch, tag or commit of the model, for
                            example main
                          rule: self.matches('^[A-Za-z0-9_]([A-Za-z0-9._/-]*[A-Za-z0-9_])?$')
                            && !self.contains('..')
                      secret:
                        description: 'The Secret with the access token, under the
                          key token. Without it: public models.'
                        maxLength: 253
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: 'give the name of a Secret in this object''s namespace:
                            lower-case letters, digits, ''-'' and ''.'''
                          rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                    required:
                    - model
                    type: object
                  oss:
                    description: A folder of an Alibaba Cloud OSS bucket.
                    properties:
                      bucket:
                        description: The bucket's name.
                        maxLength: 63
                        type: string
                        x-kubernetes-validations:
                        - message: give the bucket's name alone (3 to 63 lower-case
                            letters, digits, '-' and '.'), without oss:// or s3://,
                            endpoint or folder
                          rule: self.matches('^[a-z0-9][a-z0-9.-]+[a-z0-9]$')
                      endpoint:
                        description: |-
                          Where OSS is reached, for example oss-cn-hangzhou-internal.aliyuncs.com. HTTPS, unless it begins with
                          http://. Without it: oss-REGION.aliyuncs.com.
                        maxLength: 255
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give the endpoint as a host or an http(s) URL,
                            without user or query, for example oss-cn-hangzhou-internal.aliyuncs.com
                          rule: self.matches('^(https?://)?([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$')
                      path:
                        description: 'The folder inside the bucket; a ''/'' at either
                          end means nothing. Without it: the whole bucket.'
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the folder's path inside the bucket or volume,
                            without scheme, '.' and '..', for example /qwen3-8b/v1
                          rule: '!self.contains(''://'') && !self.matches(''(^|/)[.]{1,2}(/|$)'')
                            && !self.matches(''[[:cntrl:]]'')'
                      region:
                        description: The bucket's region, for example cn-hangzhou.
                          Requests are signed for it.
                        maxLength: 63
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give a region as its cloud writes it, for example
                            cn-hangzhou
                          rule: self.matches('^[a-z0-9]([a-z0-9-]*[a-z0-9])?$')
                      secret:
                        description: |-
                          The Secret with the access key. Its keys are akId and akSecret, or any other convention of
                          docs/modeldistribution.md. Without it the bucket is read as anybody may.
                        maxLength: 253
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: 'give the name of a Secret in this object''s namespace:
                            lower-case letters, digits, ''-'' and ''.'''
                          rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                    required:
                    - bucket
                    - region
                    type: object
                  pvc:
                    description: Ours. A folder of a volume.
                    properties:
                      claimName:
                        description: The claim's name.
                        maxLength: 253
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: 'give the name of a PersistentVolumeClaim in this
                            object''s namespace: lower-case letters, digits, ''-''
                            and ''.'''
                          rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                      path:
                        description: 'The folder inside the volume; a ''/'' at either
                          end means nothing. Without it: the whole volume.'
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the folder's path inside the bucket or volume,
                            without scheme, '.' and '..', for example /qwen3-8b/v1
                          rule: '!self.contains(''://'') && !self.matches(''(^|/)[.]{1,2}(/|$)'')
                            && !self.matches(''[[:cntrl:]]'')'
                    required:
                    - claimName
                    type: object
                  registry:
                    description: Ours. A model that is an image already.
                    properties:
                      insecure:
                        description: Whether the registry's certificate is not checked,
                          and plain HTTP is spoken where it has no TLS.
                        type: boolean
                      reference:
                        description: |-
                          The image, as host/repository:tag or host/repository@digest. A tag is resolved once, which
                          status.revision shows.
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the image with its registry and a tag or digest,
                            without https://, for example registry.example.com/models/qwen3-8b:v1
                          rule: self.matches('^([A-Za-z0-9.-]+|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)+(:[A-Za-z0-9_][A-Za-z0-9._-]{0,127})?(@sha256:[0-9a-f]{64})?$')
                            && self.matches('(/[^/]*:|@)')
                      secret:
                        description: 'The Secret (kubernetes.io/dockerconfigjson)
                          by which it is pulled. Without it: anonymously.'
                        maxLength: 253
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: 'give the name of a Secret in this object''s namespace:
                            lower-case letters, digits, ''-'' and ''.'''
                          rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                    required:
                    - reference
                    type: object
                  s3:
                    description: Ours. A folder of a bucket of S3 or of a store that
                      speaks it.
                    properties:
                      bucket:
                        description: The bucket's name.
                        maxLength: 63
                        type: string
                        x-kubernetes-validations:
                        - message: give the bucket's name alone (3 to 63 lower-case
                            letters, digits, '-' and '.'), without oss:// or s3://,
                            endpoint or folder
                          rule: self.matches('^[a-z0-9][a-z0-9.-]+[a-z0-9]$')
                      endpoint:
                        description: |-
                          Where the store is reached. HTTPS, unless it begins with http://. Without it: Amazon's endpoint of the
                          region.
                        maxLength: 255
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give the endpoint as a host or an http(s) URL,
                            without user or query, for example oss-cn-hangzhou-internal.aliyuncs.com
                          rule: self.matches('^(https?://)?([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$')
                      prefix:
                        description: 'The folder inside the bucket; a ''/'' at either
                          end means nothing. Without it: the whole bucket.'
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the folder's path inside the bucket or volume,
                            without scheme, '.' and '..', for example /qwen3-8b/v1
                          rule: '!self.contains(''://'') && !self.matches(''(^|/)[.]{1,2}(/|$)'')
                            && !self.matches(''[[:cntrl:]]'')'
                      region:
                        description: The bucket's region, for example us-east-1. Requests
                          are signed for it.
                        maxLength: 63
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give a region as its cloud writes it, for example
                            cn-hangzhou
                          rule: self.matches('^[a-z0-9]([a-z0-9-]*[a-z0-9])?$')
                      secret:
                        description: |-
                          The Secret with the access key: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and AWS_SESSION_TOKEN where
                          there is one. Without it the bucket is read as anybody may.
                        maxLength: 253
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: 'give the name of a Secret in this object''s namespace:
                            lower-case letters, digits, ''-'' and ''.'''
                          rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                    required:
                    - bucket
                    - region
                    type: object
                type: object
                x-kubernetes-validations:
                - message: 'give exactly one source: oss, modelScope, huggingFace,
                    s3, registry or pvc'
                  rule: '[has(self.oss), has(self.modelScope), has(self.huggingFace),
                    has(self.s3), has(self.registry), has(self.pvc)].filter(given,
                    given).size() == 1'
                - message: 'an image is copied as it is: remove include and exclude,
                    or take the files from another source'
                  rule: '!has(self.registry) || !has(self.include) && !has(self.exclude)'
              modelVersion:
                description: 'The model''s version; it becomes the image''s tag. Quote
                  it: "1.0" is text, 1.0 a number.'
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
              paused:
                description: Ours. Nothing new is begun while it is true; what is
                  there stays, and is served.
                type: boolean
              targets:
                description: Which registries and clusters get it.
                properties:
                  clusters:
                    description: The clusters. Without it the model ends in the registries.
                    properties:
                      allClusters:
                        description: Every cluster that the hub knows, also those
                          that join later.
                        type: boolean
                      names:
                        description: Ours. The clusters of these names.
                        items:
                          description: ClusterName is the name by which the hub knows
                            a cluster.
                          maxLength: 253
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: 'give a cluster''s name as the hub shows it:
                              lower-case letters, digits, ''-'' and ''.'''
                            rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                        maxItems: 256
                        minItems: 1
                        type: array
                        x-kubernetes-list-type: set
                      namespaces:
                        description: Ours. Further namespaces of each cluster that
                          get a PVC, beside that of this object.
                        items:
                          description: NamespaceName is the name of a namespace.
                          maxLength: 63
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: 'give a namespace''s name: lower-case letters,
                              digits and ''-'''
                            rule: self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$')
                        maxItems: 64
                        minItems: 1
                        type: array
                        x-kubernetes-list-type: set
                      preloadConfig:
                        description: 'Which nodes get it before a Pod asks. Without
                          it: none, and the first Pod on a node waits for it.'
                        properties:
                          nodeSelector:
                            additionalProperties:
                              description: LabelValue is the value of a label.
                              maxLength: 63
                              type: string
                              x-kubernetes-validations:
                              - message: 'no node can have this label value: letters
                                  and digits, with ''-'', ''_'' and ''.'' between
                                  them'
                                rule: self.matches('^([A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?)?$')
                            description: 'Labels that a node must have. Without it:
                              every node that runs Shoal.'
                            maxProperties: 16
                            type: object
                          nodes:
                            description: 'Ours. How many of the matching nodes of
                              each cluster get it. Without it: all.'
                            format: int32
                            maximum: 100000
                            minimum: 1
                            type: integer
                          priority:
                            description: Ours. Models of higher priority arrive first,
                              and are the last to lose their place.
                            format: int32
                            maximum: 1000
                            minimum: -1000
                            type: integer
                          tier:
                            default: Memory
                            description: 'Ours. Disk, or Memory: the files are also
                              kept in the page cache as far as the node''s memory
                              allows.'
                            enum:
                            - Disk
                            - Memory
                            type: string
                        type: object
                      selector:
                        description: Ours. The clusters whose labels match, also those
                          that join or are labelled later.
                        properties:
                          matchExpressions:
                            description: matchExpressions is a list of label selector
                              requirements. The requirements are ANDed.
                            items:
                              description: |-
                                A label selector requirement is a selector that contains values, a key, and an operator that
                                relates the key and values.
                              properties:
                                key:
                                  description: key is the label key that the selector
                                    applies to.
                                  type: string
                                operator:
                                  description: |-
                                    operator represents a key's relationship to a set of values.
                                    Valid operators are In, NotIn, Exists and DoesNotExist.
                                  type: string
                                values:
                                  description: |-
                                    values is an array of string values. If the operator is In or NotIn,
                                    the values array must be non-empty. If the operator is Exists or DoesNotExist,
                                    the values array must be empty. This array is replaced during a strategic
                                    merge patch.
                                  items:
                                    type: string
                                  type: array
                                  x-kubernetes-list-type: atomic
                              required:
                              - key
                              - operator
                              type: object
                            type: array
                            x-kubernetes-list-type: atomic
                          matchLabels:
                            additionalProperties:
                              type: string
                            description: |-
                              matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels
                              map is equivalent to an element of matchExpressions, whose key field is "key", the
                              operator is "In", and the values array contains only "value". The requirements are ANDed.
                            type: object
                        type: object
                        x-kubernetes-map-type: atomic
                        x-kubernetes-validations:
                        - message: 'an empty selector would be every cluster: give
                            matchLabels or matchExpressions, or use allClusters: true'
                          rule: has(self.matchLabels) || has(self.matchExpressions)
                        - message: a matchExpression is In or NotIn with values, or
                            Exists or DoesNotExist without
                          rule: '!has(self.matchExpressions) || self.matchExpressions.all(e,
                            e.operator in [''In'', ''NotIn''] ? has(e.values) && e.values.size()
                            > 0 : e.operator in [''Exists'', ''DoesNotExist''] &&
                            !has(e.values))'
                      volume:
                        default: CSI
                        description: Ours. How Pods mount it.
                        enum:
                        - CSI
                        - ImageVolume
                        - Fluid
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: 'say which clusters, in one way: allClusters: true,
                        names, or selector'
                      rule: '[has(self.allClusters) && self.allClusters, has(self.names),
                        has(self.selector)].filter(given, given).size() == 1'
                  registries:
                    description: The registries, at least one. The model is packed
                      and pushed once; the others get copies.
                    items:
                      description: "RegistryTarget is a repository of a registry.
                        The image's reference is\n\n\tACR:     instanceName-registry[-vpc].region.cr.aliyuncs.com/namespace/modelName:modelVersion\n\tGeneric:
                        registry/[namespace/]modelName:modelVersion\n\nand with repository
                        in the place of namespace/modelName, where it is given."
                      properties:
                        insecure:
                          description: Ours. Whether the registry's certificate is
                            not checked, and plain HTTP is spoken where it has no
                            TLS.
                          type: boolean
                        namespace:
                          description: 'The namespace (in Harbor: the project) of
                            the repository namespace/modelName.'
                          maxLength: 180
                          type: string
                          x-kubernetes-validations:
                          - message: 'namespace and repository are part of an image''s
                              name: use lower-case letters and digits, joined by ''.'',
                              ''_'', ''-'' or ''/'', for example team/models'
                            rule: self.matches('^[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)*$')
                        options:
                          description: What kind of registry it is, and where.
                          properties:
                            instanceId:
                              description: The ACR instance's id, for example cri-xxxxx.
                                Temporary tokens are asked for by it.
                              maxLength: 64
                              type: string
                              x-kubernetes-validations:
                              - message: 'give the instance''s id as ACR shows it:
                                  cri- and letters or digits'
                                rule: self.matches('^cri-[A-Za-z0-9]+$')
                            instanceName:
                              description: The ACR instance's name, which its host
                                begins with.
                              maxLength: 50
                              type: string
                              x-kubernetes-validations:
                              - message: give the instance's name as ACR shows it
                                  (lower-case letters, digits and '-'), without -registry
                                  and the domain
                                rule: self.matches('^[a-z0-9]([a-z0-9-]*[a-z0-9])?$')
                            region:
                              description: The registry's region. A cluster pulls
                                from the registry of its own region, where there is
                                one.
                              maxLength: 63
                              minLength: 1
                              type: string
                              x-kubernetes-validations:
                              - message: give a region as its cloud writes it, for
                                  example cn-hangzhou
                                rule: self.matches('^[a-z0-9]([a-z0-9-]*[a-z0-9])?$')
                            type:
                              description: 'ACR, or (ours) Generic: any registry that
                                speaks the OCI distribution API.'
                              enum:
                              - ACR
                              - Generic
                              type: string
                            vpc:
                              description: Ours. Whether the controller pushes to
                                the ACR instance's VPC endpoint, and clusters pull
                                from it.
                              type: boolean
                          required:
                          - type
                          type: object
                        registry:
                          description: Ours. The host of a Generic registry, with
                            its port if that is not 443.
                          maxLength: 255
                          type: string
                          x-kubernetes-validations:
                          - message: give the registry's host and, if it is not 443,
                              port, without https:// and namespace, for example registry.example.com:5000
                            rule: self.matches('^([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?$')
                        repository:
                          description: Ours. The repository's whole name, in the place
                            of namespace/modelName.
                          maxLength: 180
                          type: string
                          x-kubernetes-validations:
                          - message: 'namespace and repository are part of an image''s
                              name: use lower-case letters and digits, joined by ''.'',
                              ''_'', ''-'' or ''/'', for example team/models'
                            rule: self.matches('^[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)*$')
                        secret:
                          description: |-
                            The Secret (kubernetes.io/dockerconfigjson) by which the image is pushed. Without it: for ACR a
                            temporary token by the controller's own identity, else anonymously.
                          maxLength: 253
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: 'give the name of a Secret in this object''s
                              namespace: lower-case letters, digits, ''-'' and ''.'''
                            rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                      required:
                      - options
                      type: object
                      x-kubernetes-validations:
                      - message: 'an ACR registry is found by its instance: give options.instanceName
                          and options.region'
                        rule: self.options.type != 'ACR' || has(self.options.instanceName)
                          && has(self.options.region)
                      - message: 'without a secret, ACR is asked for a temporary token
                          of the instance: give options.instanceId or secret'
                        rule: self.options.type != 'ACR' || has(self.secret) || has(self.options.instanceId)
                      - message: 'ACR keeps repositories in namespaces: give namespace'
                        rule: self.options.type != 'ACR' || has(self.__namespace__)
                          || has(self.repository)
                      - message: 'an ACR registry''s address follows from options.instanceName
                          and options.region: remove registry and insecure, or set
                          options.type to Generic'
                        rule: self.options.type != 'ACR' || !has(self.registry) &&
                          !(has(self.insecure) && self.insecure)
                      - message: 'a Generic registry is found by its host: give registry,
                          for example registry.example.com:5000'
                        rule: self.options.type != 'Generic' || has(self.registry)
                      - message: 'options.instanceId, options.instanceName and options.vpc
                          are for ACR: remove them, or set options.type to ACR'
                        rule: self.options.type != 'Generic' || !has(self.options.instanceId)
                          && !has(self.options.instanceName) && !(has(self.options.vpc)
                          && self.options.vpc)
                      - message: 'repository is the whole name, with its namespace:
                          give namespace or repository'
                        rule: '!has(self.__namespace__) || !has(self.repository)'
                    maxItems: 16
                    minItems: 1
                    type: array
                    x-kubernetes-list-type: atomic
                    x-kubernetes-validations:
                    - message: 'two registries are the same place: remove one of them'
                      rule: self.all(r, self.exists_one(o, has(o.registry) == has(r.registry)
                        && (!has(o.registry) || o.registry == r.registry) && has(o.__namespace__)
                        == has(r.__namespace__) && (!has(o.__namespace__) || o.__namespace__
                        == r.__namespace__) && has(o.repository) == has(r.repository)
                        && (!has(o.repository) || o.repository == r.repository) &&
                        has(o.options.instanceName) == has(r.options.instanceName)
                        && (!has(o.options.instanceName) || o.options.instanceName
                        == r.options.instanceName) && (o.options.type == 'Generic'
                        || has(o.options.region) == has(r.options.region) && (!has(o.options.region)
                        || o.options.region == r.options.region))))
                required:
                - registries
                type: object
            required:
            - modelName
            - modelSource
            - modelVersion
            - targets
            type: object
          status:
            description: How far it is. Written by the controller.
            properties:
              bytes:
                description: 'The image''s size in bytes: all blobs that a registry
                  holds of it.'
                format: int64
                type: integer
              clusters:
                description: The clusters, by name; also one that should lose the
                  model and cannot be reached.
                items:
                  description: ClusterStatus is how far one cluster is.
                  properties:
                    message:
                      description: What holds it back, and what to do.
                      type: string
                    name:
                      description: The name by which the hub knows the cluster.
                      type: string
                    nodes:
                      description: How many of its nodes hold the model.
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
                                description: Why, in one CamelCase word, for example
                                  DiskFull.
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
                          description: That have all of it in the page cache too,
                            as measured.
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
                    ready:
                      description: Whether Pods can use it there.
                      type: boolean
                    reference:
                      description: The image that the cluster pulls, as host/repository@digest.
                      type: string
                    replica:
                      description: The name of the ModelReplica in the cluster; empty
                        until it was made.
                      type: string
                  required:
                  - name
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              conditions:
                description: SourceResolved, Packaged, Synced, Distributed, Preloaded
                  and Ready.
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
              digest:
                description: |-
                  The digest of the image's index, the same in every registry: sha256: and 64 hex digits. It is set once
                  the image is whole in one registry; from then on what would change it is immutable in the spec.
                pattern: ^sha256:[0-9a-f]{64}$
                type: string
              observedGeneration:
                description: The generation of the spec that all of this is about.
                format: int64
                type: integer
              packing:
                description: How far the packing is.
                properties:
                  bytesPerSecond:
                    description: Bytes a second, lately; 0 when nothing moves.
                    format: int64
                    type: integer
                  doneBytes:
                    description: Read, packed and pushed.
                    format: int64
                    type: integer
                  reusedBytes:
                    description: 'In layers of an earlier version: neither read nor
                      sent.'
                    format: int64
                    type: integer
                  totalBytes:
                    description: All files together.
                    format: int64
                    type: integer
                type: object
              phase:
                description: What is being done, in one word. Conditions say more.
                enum:
                - Pending
                - Packing
                - Syncing
                - Distributing
                - Preloading
                - Ready
                - Failed
                - Paused
                - Deleting
                type: string
              registries:
                description: The registries, as the spec lists them.
                items:
                  description: RegistryStatus is how far one registry is.
                  properties:
                    bytes:
                      description: How many of status.bytes it has.
                      format: int64
                      type: integer
                    digest:
                      description: 'The digest that the tag has there: sha256: and
                        64 hex digits.'
                      pattern: ^sha256:[0-9a-f]{64}$
                      type: string
                    message:
                      description: What holds it back, and what to do.
                      type: string
                    reference:
                      description: The image there, as host/repository:tag.
                      type: string
                    state:
                      description: How far it is, in one word.
                      enum:
                      - Pending
                      - Pushing
                      - Copying
                      - Synced
                      - Failed
                      type: string
                  required:
                  - reference
                  - state
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - reference
                x-kubernetes-list-type: map
              revision:
                description: |-
                  What the source was resolved to: a hub's commit, the digest of an image, or one of the list of all files
                  with their sizes and checksums.
                type: string
              summary:
                description: All of it in a few words.
                properties:
                  clusters:
                    description: Clusters that are ready, of all, for example 3/3.
                    type: string
                  packed:
                    description: How much of the model is packed, for example 61%.
                    type: string
                  registries:
                    description: Registries that are synced, of all, for example 2/2.
                    type: string
                  warm:
                    description: Nodes that hold the model at the wanted tier, of
                      all that are to, for example 12/12.
                    type: string
                type: object
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - message: 'the model is packaged under this modelName and modelVersion, and
            they cannot change: create another ModelDistribution'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || self.spec.modelName
            == oldSelf.spec.modelName && self.spec.modelVersion == oldSelf.spec.modelVersion'
        - message: 'the model is packaged, and what it was read from cannot change:
            create another ModelDistribution with another modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.include)
            == has(oldSelf.spec.modelSource.include) && (!has(self.spec.modelSource.include)
            || self.spec.modelSource.include == oldSelf.spec.modelSource.include)
            && has(self.spec.modelSource.exclude) == has(oldSelf.spec.modelSource.exclude)
            && (!has(self.spec.modelSource.exclude) || self.spec.modelSource.exclude
            == oldSelf.spec.modelSource.exclude)'
        - message: 'the model is packaged, and what it was read from cannot change
            (secret and endpoint may): create another ModelDistribution with another
            modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.oss)
            == has(oldSelf.spec.modelSource.oss) && (!has(self.spec.modelSource.oss)
            || self.spec.modelSource.oss.bucket == oldSelf.spec.modelSource.oss.bucket
            && has(self.spec.modelSource.oss.path) == has(oldSelf.spec.modelSource.oss.path)
            && (!has(self.spec.modelSource.oss.path) || self.spec.modelSource.oss.path
            == oldSelf.spec.modelSource.oss.path))'
        - message: 'the model is packaged, and what it was read from cannot change
            (secret and endpoint may): create another ModelDistribution with another
            modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.modelScope)
            == has(oldSelf.spec.modelSource.modelScope) && (!has(self.spec.modelSource.modelScope)
            || self.spec.modelSource.modelScope.model == oldSelf.spec.modelSource.modelScope.model
            && has(self.spec.modelSource.modelScope.revision) == has(oldSelf.spec.modelSource.modelScope.revision)
            && (!has(self.spec.modelSource.modelScope.revision) || self.spec.modelSource.modelScope.revision
            == oldSelf.spec.modelSource.modelScope.revision))'
        - message: 'the model is packaged, and what it was read from cannot change
            (secret and endpoint may): create another ModelDistribution with another
            modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.huggingFace)
            == has(oldSelf.spec.modelSource.huggingFace) && (!has(self.spec.modelSource.huggingFace)
            || self.spec.modelSource.huggingFace.model == oldSelf.spec.modelSource.huggingFace.model
            && has(self.spec.modelSource.huggingFace.revision) == has(oldSelf.spec.modelSource.huggingFace.revision)
            && (!has(self.spec.modelSource.huggingFace.revision) || self.spec.modelSource.huggingFace.revision
            == oldSelf.spec.modelSource.huggingFace.revision))'
        - message: 'the model is packaged, and what it was read from cannot change
            (secret may): create another ModelDistribution with another modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.s3)
            == has(oldSelf.spec.modelSource.s3) && (!has(self.spec.modelSource.s3)
            || self.spec.modelSource.s3.bucket == oldSelf.spec.modelSource.s3.bucket
            && has(self.spec.modelSource.s3.prefix) == has(oldSelf.spec.modelSource.s3.prefix)
            && (!has(self.spec.modelSource.s3.prefix) || self.spec.modelSource.s3.prefix
            == oldSelf.spec.modelSource.s3.prefix) && has(self.spec.modelSource.s3.endpoint)
            == has(oldSelf.spec.modelSource.s3.endpoint) && (!has(self.spec.modelSource.s3.endpoint)
            || self.spec.modelSource.s3.endpoint == oldSelf.spec.modelSource.s3.endpoint))'
        - message: 'the model is packaged, and what it was read from cannot change
            (secret may): create another ModelDistribution with another modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.registry)
            == has(oldSelf.spec.modelSource.registry) && (!has(self.spec.modelSource.registry)
            || self.spec.modelSource.registry.reference == oldSelf.spec.modelSource.registry.reference)'
        - message: 'the model is packaged, and what it was read from cannot change:
            create another ModelDistribution with another modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.pvc)
            == has(oldSelf.spec.modelSource.pvc) && (!has(self.spec.modelSource.pvc)
            || self.spec.modelSource.pvc.claimName == oldSelf.spec.modelSource.pvc.claimName
            && has(self.spec.modelSource.pvc.path) == has(oldSelf.spec.modelSource.pvc.path)
            && (!has(self.spec.modelSource.pvc.path) || self.spec.modelSource.pvc.path
            == oldSelf.spec.modelSource.pvc.path))'
        - message: 'metadata.name becomes the name of the PVC and a label: use at
            most 63 characters'
          rule: self.metadata.name.size() <= 63
    served: true
    storage: true
    subresources:
      status: {}
