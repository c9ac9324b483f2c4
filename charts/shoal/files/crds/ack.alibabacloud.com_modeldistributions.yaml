---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  labels:
    app.kubernetes.io/part-of: shoal
  name: modeldistributions.ack.alibabacloud.com
spec:
  group: ack.alibabacloud.com
  names:
    kind: ModelDistribution
    listKind: ModelDistributionList
    plural: modeldistributions
    shortNames:
    - mdist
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
    - jsonPath: .status.summary.preloaded
      name: Preloaded
      type: string
    - jsonPath: .status.summary.inMemory
      name: In Memory
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          ModelDistribution is one version of a model: where its files are, and which registries and clusters get it.

          The name of the object is also the name of the PVC.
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
            description: The desired state.
            properties:
              compileCache:
                description: |-
                  Shoal: Makes the model a compile cache for Pods that name modelName in their annotation shoal.dev/cache. The command
                  shoal cache save writes it.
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
              deletionPolicy:
                default: Retain
                description: |-
                  Shoal: Whether the images are deleted together with this object. Volumes and the copies on nodes are always
                  deleted. With Retain, an image in the built-in registry stays until another model needs its room, and a last copy
                  until a person deletes it.
                enum:
                - Retain
                - Delete
                type: string
              maxBytes:
                description: |-
                  Shoal: The model is packed only if its files have at most this many bytes. Otherwise, Shoal only lists them, and
                  shows their size in status.neededBytes. With 0, that is no failure: the model waits for a limit. Default: no limit.
                format: int64
                minimum: 0
                type: integer
              modelName:
                description: The name of the model. It is the last part of the repository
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
                  allowIncomplete:
                    description: |-
                      Shoal: Whether to pack the files even if the model looks incomplete, for example because a shard is missing or cut
                      off. It is the same as --allow-incomplete of shoal push.
                    type: boolean
                  azureBlob:
                    description: 'Shoal: A folder in a container of Azure Blob Storage.'
                    properties:
                      account:
                        description: The name of the storage account.
                        maxLength: 24
                        type: string
                        x-kubernetes-validations:
                        - message: give the storage account's name alone (3 to 24
                            lower-case letters and digits), without .blob.core.windows.net
                          rule: self.matches('^[a-z0-9]{3,}$')
                      container:
                        description: The name of the container.
                        maxLength: 63
                        type: string
                        x-kubernetes-validations:
                        - message: give the container's name alone (3 to 63 lower-case
                            letters, digits and '-'), without az:// or folder
                          rule: self.matches('^[a-z0-9][a-z0-9-]+[a-z0-9]$')
                      endpoint:
                        description: |-
                          The account's endpoint for blobs. HTTPS is used unless it begins with http://. Default:
                          ACCOUNT.blob.core.windows.net.
                        maxLength: 255
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give the endpoint as a host or an http(s) URL,
                            without user or query, for example oss-cn-hangzhou-internal.aliyuncs.com
                          rule: self.matches('^(https?://)?([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$')
                      path:
                        description: 'The folder in the container. A ''/'' at the
                          beginning or end has no meaning. Default: the whole container.'
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the folder's path inside the bucket or volume,
                            without scheme, '.' and '..', for example /qwen3-8b/v1
                          rule: '!self.contains(''://'') && !self.matches(''(^|/)[.]{1,2}(/|$)'')
                            && !self.matches(''[[:cntrl:]]'')'
                      secret:
                        description: |-
                          The Secret with one of the keys AZURE_STORAGE_SAS_TOKEN, AZURE_STORAGE_KEY and AZURE_STORAGE_CONNECTION_STRING.
                          Default: the hub's role if this namespace may use it, else anonymous access.
                        maxLength: 253
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: 'give the name of a Secret in this object''s namespace:
                            lower-case letters, digits, ''-'' and ''.'''
                          rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                    required:
                    - account
                    - container
                    type: object
                  exclude:
                    description: |-
                      Shoal: Files that match one of these patterns do not belong to the model, even if include matches them. A
                      pattern that matches a folder, with or without a trailing '/', stands for all files in it.
                    items:
                      description: |-
                        Glob is a pattern for file names or, if it contains '/', for paths. Characters with a special meaning in other
                        tools are rejected, because they would be taken literally here.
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
                  gcs:
                    description: 'Shoal: A folder in a bucket of Google Cloud Storage.'
                    properties:
                      bucket:
                        description: The name of the bucket.
                        maxLength: 222
                        type: string
                        x-kubernetes-validations:
                        - message: give the bucket's name alone (at least 3 lower-case
                            letters, digits, '-', '_' and '.'), without gs:// or folder
                          rule: self.matches('^[a-z0-9][a-z0-9._-]+[a-z0-9]$')
                      endpoint:
                        description: 'The endpoint of the store. HTTPS is used unless
                          it begins with http://. Default: storage.googleapis.com.'
                        maxLength: 255
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give the endpoint as a host or an http(s) URL,
                            without user or query, for example oss-cn-hangzhou-internal.aliyuncs.com
                          rule: self.matches('^(https?://)?([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$')
                      path:
                        description: 'The folder in the bucket. A ''/'' at the beginning
                          or end has no meaning. Default: the whole bucket.'
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the folder's path inside the bucket or volume,
                            without scheme, '.' and '..', for example /qwen3-8b/v1
                          rule: '!self.contains(''://'') && !self.matches(''(^|/)[.]{1,2}(/|$)'')
                            && !self.matches(''[[:cntrl:]]'')'
                      secret:
                        description: |-
                          The Secret with the JSON key of a service account, in key.json or in its only key. Default: the hub's role if
                          this namespace may use it, else anonymous access.
                        maxLength: 253
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: 'give the name of a Secret in this object''s namespace:
                            lower-case letters, digits, ''-'' and ''.'''
                          rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                    required:
                    - bucket
                    type: object
                  huggingFace:
                    description: 'Shoal: A model on Hugging Face.'
                    properties:
                      endpoint:
                        description: 'The address of Hugging Face or of a mirror of
                          it. Default: https://huggingface.co.'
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
                            without the site's address; put a suffix such as :Q4_K_M
                            into modelSource.quantization, one such as @v1 into revision,
                            and a folder or file into modelSource.include
                          rule: self.matches('^([A-Za-z0-9_][A-Za-z0-9._-]*/)?[A-Za-z0-9_][A-Za-z0-9._-]*$')
                      revision:
                        default: main
                        description: A branch, tag or commit. Shoal resolves it to
                          a commit once, and shows the commit in status.revision.
                        maxLength: 128
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give a branch, tag or commit of the model, for
                            example main
                          rule: self.matches('^[A-Za-z0-9_]([A-Za-z0-9._/-]*[A-Za-z0-9_])?$')
                            && !self.contains('..')
                      secret:
                        description: 'The Secret with the access token in the key
                          token or HF_TOKEN. Default: anonymous access to public models.'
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
                  image:
                    description: 'Shoal: An image or artifact in a registry.'
                    properties:
                      insecure:
                        description: Whether to accept any certificate of the registry,
                          and to use plain HTTP if it has no TLS.
                        type: boolean
                      reference:
                        description: |-
                          The image, as host/repository:tag or host/repository@digest. Shoal resolves a tag to a digest once, and shows the
                          digest in status.revision.
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the image with its registry and a tag or digest,
                            without https://, for example registry.example.com/models/qwen3-8b:v1
                          rule: self.matches('^([A-Za-z0-9.-]+|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)+(:[A-Za-z0-9_][A-Za-z0-9._-]{0,127})?(@sha256:[0-9a-f]{64})?$')
                            && self.matches('(/[^/]*:|@)')
                      secret:
                        description: |-
                          The Secret (kubernetes.io/dockerconfigjson) for pulling the image. Default: for ECR, the hub's role if this
                          namespace may use it, else anonymous access. Its keys tls.crt and tls.key may have a client certificate.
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
                  include:
                    description: |-
                      Shoal: Only files that match one of these patterns belong to the model. Default: all files. A pattern without
                      '/' is compared with the file's name, in any folder. A pattern with '/' is compared with the path below the
                      source's folder. '*' matches any characters except '/', '**' matches any characters, and '?' matches one
                      character except '/'. A pattern that matches a folder, with or without a trailing '/', stands for all files in it.
                    items:
                      description: |-
                        Glob is a pattern for file names or, if it contains '/', for paths. Characters with a special meaning in other
                        tools are rejected, because they would be taken literally here.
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
                    description: 'Shoal: A model on ModelScope.'
                    properties:
                      endpoint:
                        description: 'The address of ModelScope. Default: https://modelscope.cn.'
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
                            without the site's address; put a suffix such as :Q4_K_M
                            into modelSource.quantization, one such as @v1 into revision,
                            and a folder or file into modelSource.include
                          rule: self.matches('^([A-Za-z0-9_][A-Za-z0-9._-]*/)?[A-Za-z0-9_][A-Za-z0-9._-]*$')
                      revision:
                        default: master
                        description: A branch, tag or commit. Shoal resolves it to
                          a commit once, and shows the commit in status.revision.
                        maxLength: 128
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give a branch, tag or commit of the model, for
                            example main
                          rule: self.matches('^[A-Za-z0-9_]([A-Za-z0-9._/-]*[A-Za-z0-9_])?$')
                            && !self.contains('..')
                      secret:
                        description: 'The Secret with the access token in the key
                          token or MODELSCOPE_API_TOKEN. Default: anonymous access
                          to public models.'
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
                    description: A folder in a bucket of Alibaba Cloud OSS.
                    properties:
                      bucket:
                        description: The name of the bucket.
                        maxLength: 63
                        type: string
                        x-kubernetes-validations:
                        - message: give the bucket's name alone (3 to 63 lower-case
                            letters, digits, '-' and '.'), without oss:// or s3://,
                            endpoint or folder
                          rule: self.matches('^[a-z0-9][a-z0-9.-]+[a-z0-9]$')
                      cname:
                        description: 'Shoal: Whether the endpoint is a custom domain
                          of the bucket. The bucket''s name is then not added to it.'
                        type: boolean
                      endpoint:
                        description: |-
                          The endpoint of OSS, for example oss-cn-hangzhou-internal.aliyuncs.com. HTTPS is used unless it begins with
                          http://. Default: oss-REGION.aliyuncs.com.
                        maxLength: 255
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give the endpoint as a host or an http(s) URL,
                            without user or query, for example oss-cn-hangzhou-internal.aliyuncs.com
                          rule: self.matches('^(https?://)?([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$')
                      path:
                        description: 'The folder in the bucket. A ''/'' at the beginning
                          or end has no meaning. Default: the whole bucket.'
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the folder's path inside the bucket or volume,
                            without scheme, '.' and '..', for example /qwen3-8b/v1
                          rule: '!self.contains(''://'') && !self.matches(''(^|/)[.]{1,2}(/|$)'')
                            && !self.matches(''[[:cntrl:]]'')'
                      region:
                        description: The region of the bucket, for example cn-hangzhou.
                          It is part of the signature of requests.
                        maxLength: 63
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give a region as its cloud writes it, for example
                            cn-hangzhou
                          rule: self.matches('^[a-z0-9]([a-z0-9-]*[a-z0-9])?$')
                      secret:
                        description: |-
                          The Secret with the access key, with the keys akId and akSecret or another convention of
                          docs/sources.md. Default: the hub's role if this namespace may use it, else anonymous access.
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
                    x-kubernetes-validations:
                    - message: 'cname says that the endpoint is a custom domain: give
                        that domain as endpoint'
                      rule: '!has(self.cname) || !self.cname || has(self.endpoint)'
                  pvc:
                    description: 'Shoal: A folder in a volume.'
                    properties:
                      claimName:
                        description: The name of the PersistentVolumeClaim.
                        maxLength: 253
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: 'give the name of a PersistentVolumeClaim in this
                            object''s namespace: lower-case letters, digits, ''-''
                            and ''.'''
                          rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                      path:
                        description: 'The folder in the volume. A ''/'' at the beginning
                          or end has no meaning. Default: the whole volume.'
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
                  quantization:
                    description: 'Shoal: Of the GGUF files, only those with this quantization
                      belong to the model, for example Q4_K_M.'
                    maxLength: 64
                    pattern: ^[A-Za-z0-9]([A-Za-z0-9_.-]*[A-Za-z0-9])?$
                    type: string
                  registry:
                    description: |-
                      Shoal: An earlier name of image.

                      Deprecated: use image.
                    properties:
                      insecure:
                        description: Whether to accept any certificate of the registry,
                          and to use plain HTTP if it has no TLS.
                        type: boolean
                      reference:
                        description: |-
                          The image, as host/repository:tag or host/repository@digest. Shoal resolves a tag to a digest once, and shows the
                          digest in status.revision.
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the image with its registry and a tag or digest,
                            without https://, for example registry.example.com/models/qwen3-8b:v1
                          rule: self.matches('^([A-Za-z0-9.-]+|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)+(:[A-Za-z0-9_][A-Za-z0-9._-]{0,127})?(@sha256:[0-9a-f]{64})?$')
                            && self.matches('(/[^/]*:|@)')
                      secret:
                        description: |-
                          The Secret (kubernetes.io/dockerconfigjson) for pulling the image. Default: for ECR, the hub's role if this
                          namespace may use it, else anonymous access. Its keys tls.crt and tls.key may have a client certificate.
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
                    description: 'Shoal: A folder in a bucket of Amazon S3 or of a
                      compatible store.'
                    properties:
                      bucket:
                        description: The name of the bucket.
                        maxLength: 63
                        type: string
                        x-kubernetes-validations:
                        - message: give the bucket's name alone (3 to 63 lower-case
                            letters, digits, '-' and '.'), without oss:// or s3://,
                            endpoint or folder
                          rule: self.matches('^[a-z0-9][a-z0-9.-]+[a-z0-9]$')
                      endpoint:
                        description: |-
                          The endpoint of the store. HTTPS is used unless it begins with http://. Default: the endpoint of Amazon S3 for
                          the region.
                        maxLength: 255
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give the endpoint as a host or an http(s) URL,
                            without user or query, for example oss-cn-hangzhou-internal.aliyuncs.com
                          rule: self.matches('^(https?://)?([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$')
                      path:
                        description: 'The folder in the bucket. A ''/'' at the beginning
                          or end has no meaning. Default: the whole bucket.'
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the folder's path inside the bucket or volume,
                            without scheme, '.' and '..', for example /qwen3-8b/v1
                          rule: '!self.contains(''://'') && !self.matches(''(^|/)[.]{1,2}(/|$)'')
                            && !self.matches(''[[:cntrl:]]'')'
                      pathStyle:
                        description: |-
                          Whether the bucket's name is always sent in the path. Default: an endpoint whose host begins with the bucket's
                          name and a dot is taken for the address of the bucket itself.
                        type: boolean
                      prefix:
                        description: |-
                          An earlier name of path.

                          Deprecated: use path.
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: give the folder's path inside the bucket or volume,
                            without scheme, '.' and '..', for example /qwen3-8b/v1
                          rule: '!self.contains(''://'') && !self.matches(''(^|/)[.]{1,2}(/|$)'')
                            && !self.matches(''[[:cntrl:]]'')'
                      region:
                        description: |-
                          The region of the bucket, for example us-east-1. It is part of the signature of requests, unless the store
                          names another region.
                        maxLength: 63
                        minLength: 1
                        type: string
                        x-kubernetes-validations:
                        - message: give a region as its cloud writes it, for example
                            cn-hangzhou
                          rule: self.matches('^[a-z0-9]([a-z0-9-]*[a-z0-9])?$')
                      secret:
                        description: |-
                          The Secret with the access key, with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and
                          AWS_SESSION_TOKEN for temporary credentials. Default: the hub's role if this namespace may use it, else anonymous
                          access.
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
                    x-kubernetes-validations:
                    - message: 'prefix is an earlier name of path: remove it'
                      rule: '!has(self.path) || !has(self.prefix) || self.path ==
                        self.prefix'
                  weights:
                    description: |-
                      Shoal: Which copies of the weights belong to the model, among the files that the patterns choose. One leaves out
                      second copies, such as original/, or .bin beside complete safetensors. Default: All.
                    enum:
                    - All
                    - One
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'give exactly one source: oss, modelScope, huggingFace,
                    s3, gcs, azureBlob, image or pvc'
                  rule: '[has(self.oss), has(self.modelScope), has(self.huggingFace),
                    has(self.s3), has(self.gcs), has(self.azureBlob), has(self.image)
                    || has(self.registry), has(self.pvc)].filter(given, given).size()
                    == 1'
                - message: 'an image is copied as it is: remove include and exclude,
                    or take the files from another source'
                  rule: '!has(self.image) && !has(self.registry) || !has(self.include)
                    && !has(self.exclude)'
                - message: 'an image is copied as it is: remove weights and quantization,
                    or take the files from another source'
                  rule: '!has(self.image) && !has(self.registry) || !has(self.weights)
                    && !has(self.quantization)'
                - message: 'registry is an earlier name of image: remove it'
                  rule: '!has(self.image) || !has(self.registry) || self.image.reference
                    == self.registry.reference'
              modelVersion:
                description: 'The version of the model. It is the tag of the image.
                  Quote it in YAML: "1.0" is a text, 1.0 is a number.'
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
                description: 'Shoal: If true, Shoal starts nothing new for this model.
                  What exists stays, and Pods can use it.'
                type: boolean
              replaceTag:
                description: |-
                  Shoal: If true, the tag modelVersion is moved to this model even if a registry has other content under it.
                  The source is then packed as it is now, whatever this version has been before.
                  Default: such a tag stays, and the status names it.
                type: boolean
              targets:
                description: The registries and clusters that get the model.
                properties:
                  clusters:
                    description: 'The clusters. Default: none, the model is kept in
                      the registries only.'
                    properties:
                      allClusters:
                        description: All clusters that the hub knows, including clusters
                          that are added later.
                        type: boolean
                      huggingFaceName:
                        description: |-
                          Shoal: Lets the PVC show the model as a cache of Hugging Face, under a name such as Qwen/Qwen3-8B. Default: the
                          PVC shows the files themselves.
                        maxLength: 193
                        type: string
                        x-kubernetes-validations:
                        - message: give the name of a model as OWNER/NAME, such as
                            Qwen/Qwen3-8B
                          rule: self.matches('^([A-Za-z0-9_]([-A-Za-z0-9_.]{0,94}[A-Za-z0-9_])?(/|$)){1,2}$')
                            && !self.endsWith('/') && !self.contains('--') && !self.contains('..')
                      modelScopeName:
                        description: |-
                          Shoal: Lets the PVC show the model as a cache of ModelScope, under a name such as Qwen/Qwen3-8B. With
                          huggingFaceName, it is a cache of both.
                        maxLength: 193
                        type: string
                        x-kubernetes-validations:
                        - message: give the name of a model as OWNER/NAME, such as
                            Qwen/Qwen3-8B
                          rule: self.matches('^([A-Za-z0-9_]([-A-Za-z0-9_.]{0,94}[A-Za-z0-9_])?(/|$)){1,2}$')
                            && !self.endsWith('/') && !self.contains('--') && !self.contains('..')
                      names:
                        description: 'Shoal: The names of the clusters.'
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
                        description: 'Shoal: Additional namespaces that get a PVC.
                          The namespace of this object always gets one.'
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
                        description: |-
                          The nodes that preload the model. Default: none. The first Pod on a node then waits until the node has fetched
                          the model.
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
                            - message: 'give the name of a Secret in this object''s
                                namespace: lower-case letters, digits, ''-'' and ''.'''
                              rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                          images:
                            description: 'Shoal: Container images that these nodes
                              fetch with the model, such as vllm/vllm-openai:v0.11.0.'
                            items:
                              description: ContainerImage is the name of an image,
                                as in a Pod.
                              maxLength: 400
                              type: string
                              x-kubernetes-validations:
                              - message: give an image as a Pod names it, without
                                  https://, for example vllm/vllm-openai:v0.11.0
                                rule: self.matches('^(([A-Za-z0-9.-]+|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?/)?[a-z0-9]+(([./]|_|__|-+)[a-z0-9]+)*(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,127})?(@sha256:[0-9a-f]{64})?$')
                            maxItems: 8
                            minItems: 1
                            type: array
                            x-kubernetes-list-type: set
                          nodeCount:
                            description: 'Shoal: How many of the matching nodes of
                              each cluster preload the model. Default: all.'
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
                              - message: 'no node can have this label value: letters
                                  and digits, with ''-'', ''_'' and ''.'' between
                                  them'
                                rule: self.matches('^([A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?)?$')
                            description: 'The labels of the nodes. Default: all nodes
                              that run Shoal.'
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
                            description: 'Shoal: Models with a higher priority are
                              fetched first, and are the last to be evicted.'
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
                        - message: 'nodes is an earlier name of nodeCount: remove
                            it'
                          rule: '!has(self.nodeCount) || !has(self.nodes) || self.nodeCount
                            == self.nodes'
                        - message: 'imagePullSecret is the login for images: give
                            images, or remove it'
                          rule: '!has(self.imagePullSecret) || has(self.images)'
                      selector:
                        description: 'Shoal: All clusters with matching labels, including
                          clusters that are added or labeled later.'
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
                        description: 'Shoal: How Pods mount the model. Default: CSI.'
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
                    - message: 'huggingFaceName needs the volume CSI: for other volumes,
                        see docs/volumes.md'
                      rule: '!has(self.huggingFaceName) || !has(self.volume) || self.volume
                        == ''CSI'''
                    - message: 'modelScopeName needs the volume CSI: remove one of
                        them'
                      rule: '!has(self.modelScopeName) || !has(self.volume) || self.volume
                        == ''CSI'''
                  registries:
                    description: |-
                      The registries. The model is packed into one of them, if possible one in the region of the hub, and copied to
                      the others. Default (Shoal): the built-in registry of the hub. If you name registries later, they get the same
                      image.
                    items:
                      description: "RegistryTarget is a repository in a registry.
                        The reference of the image is\n\n\tACR:     instanceName-registry[-vpc].region.cr.aliyuncs.com/namespace/modelName:modelVersion\n\tGeneric:
                        host/[namespace/]modelName:modelVersion\n\nIf repository is
                        set, it replaces namespace/modelName."
                      properties:
                        host:
                          description: 'Shoal: The host of a Generic registry, with
                            its port if that is not 443.'
                          maxLength: 255
                          type: string
                          x-kubernetes-validations:
                          - message: give the registry's host and, if it is not 443,
                              port, without https:// and namespace, for example registry.example.com:5000
                            rule: self.matches('^([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?$')
                        insecure:
                          description: 'Shoal: Whether to accept any certificate of
                            the registry, and to use plain HTTP if it has no TLS.'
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
                          description: The kind and the place of the registry.
                          properties:
                            instanceId:
                              description: The ID of the ACR instance, for example
                                cri-xxxxx. It is needed for temporary tokens.
                              maxLength: 64
                              type: string
                              x-kubernetes-validations:
                              - message: 'give the instance''s id as ACR shows it:
                                  cri- and letters or digits'
                                rule: self.matches('^cri-[A-Za-z0-9]+$')
                            instanceName:
                              description: The name of the ACR instance. The host
                                of the registry begins with it.
                              maxLength: 50
                              type: string
                              x-kubernetes-validations:
                              - message: give the instance's name as ACR shows it
                                  (lower-case letters, digits and '-'), without -registry
                                  and the domain
                                rule: self.matches('^[a-z0-9]([a-z0-9-]*[a-z0-9])?$')
                            region:
                              description: The region of the registry. Clusters pull
                                from the registry in their own region if there is
                                one.
                              maxLength: 63
                              minLength: 1
                              type: string
                              x-kubernetes-validations:
                              - message: give a region as its cloud writes it, for
                                  example cn-hangzhou
                                rule: self.matches('^[a-z0-9]([a-z0-9-]*[a-z0-9])?$')
                            type:
                              description: ACR or Generic. Generic (Shoal) is any
                                registry that implements the OCI distribution API.
                              enum:
                              - ACR
                              - Generic
                              type: string
                            vpc:
                              description: 'Shoal: Whether the controller and the
                                clusters use the VPC endpoint of the ACR instance.'
                              type: boolean
                          required:
                          - type
                          type: object
                        pullSecret:
                          description: |-
                            Shoal: The Secret (kubernetes.io/dockerconfigjson) for pulling the image in clusters. Only its entry for this
                            registry is copied to them. The Secret for pushing is never copied. Default: the region's mirror uses its own
                            credentials for the registry, or temporary tokens for ACR and ECR, or none.
                          maxLength: 253
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: 'give the name of a Secret in this object''s
                              namespace: lower-case letters, digits, ''-'' and ''.'''
                            rule: self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')
                        registry:
                          description: |-
                            Shoal: An earlier name of host.

                            Deprecated: use host.
                          maxLength: 255
                          type: string
                          x-kubernetes-validations:
                          - message: give the registry's host and, if it is not 443,
                              port, without https:// and namespace, for example registry.example.com:5000
                            rule: self.matches('^([A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?|[[][0-9A-Fa-f:]+[]])(:[0-9]{1,5})?$')
                        repository:
                          description: 'Shoal: The whole name of the repository, instead
                            of namespace/modelName.'
                          maxLength: 180
                          type: string
                          x-kubernetes-validations:
                          - message: 'namespace and repository are part of an image''s
                              name: use lower-case letters and digits, joined by ''.'',
                              ''_'', ''-'' or ''/'', for example team/models'
                            rule: self.matches('^[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*)*$')
                        secret:
                          description: |-
                            The Secret (kubernetes.io/dockerconfigjson) for pushing the image. Default: for ACR and ECR, a temporary token
                            for the hub's role if this namespace may use it, else anonymous access. Its keys tls.crt and tls.key may have a
                            client certificate.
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
                          and options.region: remove host and insecure, or set options.type
                          to Generic'
                        rule: self.options.type != 'ACR' || !has(self.host) && !has(self.registry)
                          && !(has(self.insecure) && self.insecure)
                      - message: 'a Generic registry is found by its host: give host,
                          for example registry.example.com:5000'
                        rule: self.options.type != 'Generic' || has(self.host) ||
                          has(self.registry)
                      - message: 'options.instanceId, options.instanceName and options.vpc
                          are for ACR: remove them, or set options.type to ACR'
                        rule: self.options.type != 'Generic' || !has(self.options.instanceId)
                          && !has(self.options.instanceName) && !(has(self.options.vpc)
                          && self.options.vpc)
                      - message: 'repository is the whole name, with its namespace:
                          give namespace or repository'
                        rule: '!has(self.__namespace__) || !has(self.repository)'
                      - message: 'registry is an earlier name of host: remove it'
                        rule: '!has(self.host) || !has(self.registry) || self.host
                          == self.registry'
                    maxItems: 16
                    type: array
                    x-kubernetes-list-type: atomic
                type: object
            required:
            - modelName
            - modelSource
            - modelVersion
            - targets
            type: object
            x-kubernetes-validations:
            - message: 'two registries are the same place: remove one of them'
              rule: '!has(self.targets.registries) || self.targets.registries.all(r,
                self.targets.registries.exists_one(o, (has(o.host) ? o.host : has(o.registry)
                ? o.registry : "") == (has(r.host) ? r.host : has(r.registry) ? r.registry
                : "") && (has(o.options.instanceName) ? o.options.instanceName : "")
                == (has(r.options.instanceName) ? r.options.instanceName : "") &&
                (o.options.type == ''Generic'' || (has(o.options.region) ? o.options.region
                : "") == (has(r.options.region) ? r.options.region : "")) && (has(o.repository)
                ? o.repository : has(o.__namespace__) ? o.__namespace__ + ''/'' +
                self.modelName : self.modelName) == (has(r.repository) ? r.repository
                : has(r.__namespace__) ? r.__namespace__ + ''/'' + self.modelName
                : self.modelName)))'
            - message: 'a compile cache is code, and stays in its namespace: remove
                targets.clusters.namespaces'
              rule: '!has(self.compileCache) || !has(self.targets.clusters) || !has(self.targets.clusters.namespaces)'
          status:
            default:
              observedGeneration: 0
            description: |-
              The current state. The controller writes it.
              Its default keeps Helm and Flux from taking a new object for ready.
            properties:
              builtInImage:
                description: The image in the built-in registry, as host/repository:tag,
                  for as long as this object keeps one there.
                type: string
              bytes:
                description: 'The size of the image in bytes: all blobs that a registry
                  stores for it.'
                format: int64
                type: integer
              clusters:
                description: The clusters, by name. They include clusters that are
                  no longer chosen but still have the model.
                items:
                  description: ClusterStatus is the state of one cluster.
                  properties:
                    claimUnused:
                      description: Whether the cluster has found no Pod that names
                        the model's claim. It looks only for checkpoints.
                      type: boolean
                    message:
                      description: What is wrong or missing, and what to do.
                      type: string
                    name:
                      description: The name of the cluster.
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
                            description: NodeFailure is why a node cannot get the
                              model.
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
                          description: Nodes that also have the complete model in
                            memory, as measured in the page cache.
                          format: int32
                          type: integer
                        onDisk:
                          description: Nodes that have the complete, verified model
                            on disk.
                          format: int32
                          type: integer
                        preferred:
                          description: Whether new Pods prefer the nodes that have
                            the model.
                          type: boolean
                        readyAt:
                          description: When the last node is expected to have the
                            model. Empty if all nodes have it, or if there is no estimate.
                          format: date-time
                          type: string
                        secondCopies:
                          description: |-
                            Nodes on which containerd has a second copy of an image volume, instead of links to Shoal's files. The condition
                            Preloaded of the cluster's ModelReplica says why.
                          format: int32
                          type: integer
                        throttled:
                          description: Nodes that throttle the transfer, because Pods
                            there wait for CPU, disk or memory.
                          format: int32
                          type: integer
                        wanted:
                          description: All of these nodes.
                          format: int32
                          type: integer
                        withImages:
                          description: 'Nodes that have all of preloadConfig.images:
                            in containerd, or a private image in Shoal''s store.'
                          format: int32
                          type: integer
                      type: object
                    ready:
                      description: Whether Pods in the cluster can use the model.
                      type: boolean
                    reference:
                      description: The image that the cluster pulls, as host/repository@digest.
                      type: string
                    replica:
                      description: The name of the ModelReplica in the cluster, empty
                        if there is none.
                      type: string
                    unreachable:
                      description: Whether the hub cannot reach the cluster. The other
                        fields then have their last known values.
                      type: boolean
                  required:
                  - name
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              conditions:
                description: SourceResolved, Packaged, Synced, Distributed, Preloaded,
                  Ready, Healthy, Durable, Signed, Stalled and Reconciling.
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
                  The digest of the image's index: sha256: and 64 hex digits. It is the same in all registries. It is set when
                  one registry has the complete image. From then on, the fields of the spec that determine the image are
                  immutable.
                pattern: ^sha256:[0-9a-f]{64}$
                type: string
              draft:
                description: Whether the Pods that have named the model get it before
                  it is packed, or why not. It goes after the packing.
                properties:
                  bytes:
                    description: The size of its files in bytes.
                    format: int64
                    type: integer
                  digest:
                    description: The digest of the draft, while nodes may fetch it.
                    pattern: ^sha256:[0-9a-f]{64}$
                    type: string
                  givenUp:
                    description: Whether the hub makes no further draft for this packing,
                      because a file was wrong or most are packed.
                    type: boolean
                  notUsed:
                    description: Why Pods wait for the packing instead.
                    type: string
                  packingRules:
                    description: The version of the packing rules that have chosen
                      its files.
                    format: int32
                    type: integer
                  revision:
                    description: The commit of the draft. The packing reads the same
                      one.
                    pattern: ^[0-9a-f]{40}([0-9a-f]{24})?$
                    type: string
                type: object
              earlier:
                description: |-
                  The images that refreshes have replaced. The first is the one to which shoal refresh --undo goes back. The
                  others are listed while Pods use them.
                items:
                  description: EarlierImage is an image that a refresh has replaced.
                  properties:
                    digest:
                      description: The digest of the image. It is empty if this revision
                        has never been packed.
                      pattern: ^sha256:[0-9a-f]{64}$
                      type: string
                    freed:
                      description: Whether the registry no longer keeps it.
                      type: boolean
                    packingRules:
                      description: The version of the packing rules, as in status.packingRules.
                      format: int32
                      type: integer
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
                    replacedAt:
                      description: When it was replaced.
                      format: date-time
                      type: string
                    revision:
                      description: The revision of the source, as in status.revision.
                      type: string
                    unusedSince:
                      description: Since when no Pod has used it. The time for an
                        undo counts from then.
                      format: date-time
                      type: string
                  required:
                  - replacedAt
                  - revision
                  type: object
                type: array
                x-kubernetes-list-type: atomic
              firstImage:
                description: |-
                  The image to sign, as host/repository@digest. Its signatures are copied to the other registries. It is in the
                  registry that the model was packed into, for as long as the spec names that one.
                type: string
              leftOut:
                description: The files of the source that modelSource.weights and
                  modelSource.quantization have left out, and how to get them.
                type: string
              neededBytes:
                description: The size of the source in bytes, for as long as spec.maxBytes
                  is less.
                format: int64
                type: integer
              notFreed:
                description: Why such a model keeps its room, although no Pod uses
                  it.
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                  It is 0 until the controller has seen the object.
                format: int64
                type: integer
              packing:
                description: The progress of the packing.
                properties:
                  bytesPerSecond:
                    description: The current rate in bytes per second, 0 if nothing
                      is being packed.
                    format: int64
                    type: integer
                  doneBytes:
                    description: The files that were read, packed and pushed.
                    format: int64
                    type: integer
                  reusedBytes:
                    description: The files in layers that the registry already has
                      from another version. They are neither read nor pushed.
                    format: int64
                    type: integer
                  totalBytes:
                    description: The size of all files.
                    format: int64
                    type: integer
                type: object
              packingRules:
                description: |-
                  The version of the rules by which the image was packed. If all registries lose the image, it is packed again
                  by the same rules. An image without this field was packed by version 1.
                format: int32
                type: integer
              phase:
                description: A summary of the conditions in one word.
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
                - Idle
                type: string
              problem:
                description: Who can correct what keeps the model from being Ready.
                  shoal explain and the Events of Pods show it.
                properties:
                  needs:
                    description: |-
                      The rights that the remedies in the messages need, beyond those of a namespace's admin:
                      Helm, Doctor, Nodes, ShoalPods, ClusterObjects, ModelDistributions or Registry.
                    items:
                      type: string
                    type: array
                    x-kubernetes-list-type: atomic
                  reason:
                    description: |-
                      RegistryFull if the built-in registry has no room for the model, or NotSigned if the nodes of
                      a cluster refuse it. The conditions have the general reason Failed for both.
                    type: string
                type: object
              recorded:
                description: The image that a model which Pods have named gets back.
                  It replaces status.digest while the model is idle.
                properties:
                  digest:
                    description: The digest of the image. It is empty if this revision
                      has never been packed.
                    pattern: ^sha256:[0-9a-f]{64}$
                    type: string
                  packingRules:
                    description: The version of the packing rules, as in status.packingRules.
                    format: int32
                    type: integer
                  revision:
                    description: The revision of the source, as in status.revision.
                    type: string
                required:
                - revision
                type: object
              refreshError:
                description: Why that refresh has left the model as it was. Empty
                  after a success.
                type: string
              refreshed:
                description: The value of the annotation shoal.dev/refresh for which
                  the last refresh has ended.
                type: string
              registries:
                description: The registries, in the order of the spec.
                items:
                  description: RegistryStatus is the state of one registry.
                  properties:
                    bytes:
                      description: How many of status.bytes the registry has.
                      format: int64
                      type: integer
                    digest:
                      description: 'The digest of the image in the registry: sha256:
                        and 64 hex digits.'
                      pattern: ^sha256:[0-9a-f]{64}$
                      type: string
                    message:
                      description: What is wrong or missing, and what to do.
                      type: string
                    reference:
                      description: The image in the registry, as host/repository:tag.
                      type: string
                    state:
                      description: The state in one word.
                      enum:
                      - Pending
                      - Pushing
                      - Copying
                      - Synced
                      - Failed
                      type: string
                    transfer:
                      description: The pace of the packing or copy into this registry,
                        while it runs.
                      properties:
                        bytesPerSecond:
                          description: The rate in bytes per second, without the time
                            in which there was nothing to send.
                          format: int64
                          type: integer
                        measuredAt:
                          description: When the hub took these figures.
                          format: date-time
                          type: string
                        slowest:
                          description: 'The step for which the others wait: Reading,
                            Hashing or Writing.'
                          type: string
                      required:
                      - slowest
                      type: object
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
                  The revision of the source: the commit of a model hub, the digest of an image, or a digest of the list of all
                  files with their sizes and checksums.
                type: string
              sourceEndpoint:
                description: |-
                  The endpoint of the model hub against which the packed files were verified. It stays when the spec gets another
                  one. The shared endpoint takes files from the image only if it reads this endpoint.
                type: string
              summary:
                description: The columns of kubectl get.
                properties:
                  clusters:
                    description: Clusters where Pods can use the model, of all chosen
                      clusters, for example 3/3.
                    type: string
                  inMemory:
                    description: Nodes that have the complete model in memory, of
                      the same nodes, for example 11/12.
                    type: string
                  packed:
                    description: How much of the model is packed, for example 61%.
                    type: string
                  preloaded:
                    description: Nodes that have the model, of all nodes that should
                      preload it, for example 12/12.
                    type: string
                  registries:
                    description: Registries that have the image, of all registries,
                      for example 2/2.
                    type: string
                type: object
              upload:
                description: Where shoal distribute sends the model's files. It is
                  set only during an upload.
                properties:
                  authorities:
                    description: The certificate authorities that may have signed
                      the registry's certificate, in PEM.
                    type: string
                  key:
                    description: The value of the annotation.
                    type: string
                  message:
                    description: Why the upload cannot begin.
                    type: string
                  namespace:
                    description: The namespace of the built-in registry. It is empty
                      while the upload cannot begin.
                    type: string
                  refused:
                    description: Whether the upload cannot begin until a person has
                      corrected something.
                    type: boolean
                  room:
                    description: The answer to the upload's latest request for room.
                    properties:
                      mayFit:
                        description: Whether another try may succeed soon.
                        type: boolean
                      request:
                        description: 'The request: the value of the annotation shoal.dev/room.'
                        type: string
                    required:
                    - request
                    type: object
                required:
                - key
                type: object
              verified:
                description: |-
                  How far the packed files were verified against the source, for example "2 files by sha256, 1 file only by size".
                  It is empty for uploads, volumes and copied images, and if the image was found in a registry while its source was away.
                type: string
              warnings:
                description: What the packing has noticed without failing, for example
                  a pattern that matches no file.
                items:
                  type: string
                type: array
                x-kubernetes-list-type: atomic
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
        - message: 'the model is packaged, and what it was read from cannot change,
            including weights and quantization: create another ModelDistribution with
            another modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || (has(self.spec.modelSource.weights)
            && self.spec.modelSource.weights == ''One'') == (has(oldSelf.spec.modelSource.weights)
            && oldSelf.spec.modelSource.weights == ''One'') && (has(self.spec.modelSource.quantization)
            ? self.spec.modelSource.quantization : '''') == (has(oldSelf.spec.modelSource.quantization)
            ? oldSelf.spec.modelSource.quantization : '''')'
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
            modelVersion, or set revision to status.revision'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.modelScope)
            == has(oldSelf.spec.modelSource.modelScope) && (!has(self.spec.modelSource.modelScope)
            || self.spec.modelSource.modelScope.model == oldSelf.spec.modelSource.modelScope.model
            && has(self.spec.modelSource.modelScope.revision) == has(oldSelf.spec.modelSource.modelScope.revision)
            && (!has(self.spec.modelSource.modelScope.revision) || self.spec.modelSource.modelScope.revision
            == oldSelf.spec.modelSource.modelScope.revision || has(oldSelf.status.revision)
            && self.spec.modelSource.modelScope.revision == oldSelf.status.revision))'
        - message: 'the model is packaged, and what it was read from cannot change
            (secret and endpoint may): create another ModelDistribution with another
            modelVersion, or set revision to status.revision'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.huggingFace)
            == has(oldSelf.spec.modelSource.huggingFace) && (!has(self.spec.modelSource.huggingFace)
            || self.spec.modelSource.huggingFace.model == oldSelf.spec.modelSource.huggingFace.model
            && has(self.spec.modelSource.huggingFace.revision) == has(oldSelf.spec.modelSource.huggingFace.revision)
            && (!has(self.spec.modelSource.huggingFace.revision) || self.spec.modelSource.huggingFace.revision
            == oldSelf.spec.modelSource.huggingFace.revision || has(oldSelf.status.revision)
            && self.spec.modelSource.huggingFace.revision == oldSelf.status.revision))'
        - message: 'the model is packaged, and what it was read from cannot change
            (secret may): create another ModelDistribution with another modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.s3)
            == has(oldSelf.spec.modelSource.s3) && (!has(self.spec.modelSource.s3)
            || self.spec.modelSource.s3.bucket == oldSelf.spec.modelSource.s3.bucket
            && (has(self.spec.modelSource.s3.path) ? self.spec.modelSource.s3.path
            : has(self.spec.modelSource.s3.prefix) ? self.spec.modelSource.s3.prefix
            : '''') == (has(oldSelf.spec.modelSource.s3.path) ? oldSelf.spec.modelSource.s3.path
            : has(oldSelf.spec.modelSource.s3.prefix) ? oldSelf.spec.modelSource.s3.prefix
            : '''') && has(self.spec.modelSource.s3.endpoint) == has(oldSelf.spec.modelSource.s3.endpoint)
            && (!has(self.spec.modelSource.s3.endpoint) || self.spec.modelSource.s3.endpoint
            == oldSelf.spec.modelSource.s3.endpoint))'
        - message: 'the model is packaged, and what it was read from cannot change
            (secret may): create another ModelDistribution with another modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || (has(self.spec.modelSource.image)
            ? self.spec.modelSource.image.reference : has(self.spec.modelSource.registry)
            ? self.spec.modelSource.registry.reference : '''') == (has(oldSelf.spec.modelSource.image)
            ? oldSelf.spec.modelSource.image.reference : has(oldSelf.spec.modelSource.registry)
            ? oldSelf.spec.modelSource.registry.reference : '''') || has(self.spec.modelSource.image)
            && has(oldSelf.spec.modelSource.image) && has(oldSelf.status.revision)
            && self.spec.modelSource.image.reference.split(''@'', 2)[0] == oldSelf.spec.modelSource.image.reference
            && self.spec.modelSource.image.reference.split(''@'', 2)[1] == oldSelf.status.revision'
        - message: 'the model is packaged, and what it was read from cannot change:
            create another ModelDistribution with another modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.pvc)
            == has(oldSelf.spec.modelSource.pvc) && (!has(self.spec.modelSource.pvc)
            || self.spec.modelSource.pvc.claimName == oldSelf.spec.modelSource.pvc.claimName
            && has(self.spec.modelSource.pvc.path) == has(oldSelf.spec.modelSource.pvc.path)
            && (!has(self.spec.modelSource.pvc.path) || self.spec.modelSource.pvc.path
            == oldSelf.spec.modelSource.pvc.path))'
        - message: 'the model is packaged, and what it was read from cannot change
            (secret may): create another ModelDistribution with another modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.gcs)
            == has(oldSelf.spec.modelSource.gcs) && (!has(self.spec.modelSource.gcs)
            || self.spec.modelSource.gcs.bucket == oldSelf.spec.modelSource.gcs.bucket
            && has(self.spec.modelSource.gcs.path) == has(oldSelf.spec.modelSource.gcs.path)
            && (!has(self.spec.modelSource.gcs.path) || self.spec.modelSource.gcs.path
            == oldSelf.spec.modelSource.gcs.path) && has(self.spec.modelSource.gcs.endpoint)
            == has(oldSelf.spec.modelSource.gcs.endpoint) && (!has(self.spec.modelSource.gcs.endpoint)
            || self.spec.modelSource.gcs.endpoint == oldSelf.spec.modelSource.gcs.endpoint))'
        - message: 'the model is packaged, and what it was read from cannot change
            (secret may): create another ModelDistribution with another modelVersion'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.digest) || has(self.spec.modelSource.azureBlob)
            == has(oldSelf.spec.modelSource.azureBlob) && (!has(self.spec.modelSource.azureBlob)
            || self.spec.modelSource.azureBlob.account == oldSelf.spec.modelSource.azureBlob.account
            && self.spec.modelSource.azureBlob.container == oldSelf.spec.modelSource.azureBlob.container
            && has(self.spec.modelSource.azureBlob.path) == has(oldSelf.spec.modelSource.azureBlob.path)
            && (!has(self.spec.modelSource.azureBlob.path) || self.spec.modelSource.azureBlob.path
            == oldSelf.spec.modelSource.azureBlob.path) && has(self.spec.modelSource.azureBlob.endpoint)
            == has(oldSelf.spec.modelSource.azureBlob.endpoint) && (!has(self.spec.modelSource.azureBlob.endpoint)
            || self.spec.modelSource.azureBlob.endpoint == oldSelf.spec.modelSource.azureBlob.endpoint))'
        - message: 'metadata.name becomes the name of the PVC and a label: use at
            most 63 characters'
          rule: self.metadata.name.size() <= 63
    served: true
    storage: true
    subresources:
      status: {}
