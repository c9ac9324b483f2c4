---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  labels:
    app.kubernetes.io/part-of: shoal
  name: retainedimages.shoal.dev
spec:
  group: shoal.dev
  names:
    kind: RetainedImage
    listKind: RetainedImageList
    plural: retainedimages
    singular: retainedimage
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.image.name
      name: Image
      type: string
    - jsonPath: .spec.image.bytes
      name: Bytes
      type: integer
    - jsonPath: .status.lastCopy
      name: Last copy
      priority: 1
      type: string
    - jsonPath: .spec.image.since
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          RetainedImage stands for an image in the built-in registry that no ModelDistribution has any more. The hub writes
          it into the image's namespace, or into Shoal's own if that namespace is gone.

          Deleting the object does not delete the image, and the hub creates it again. Set spec.delete instead.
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
            description: The image, and whether it should be deleted.
            properties:
              delete:
                description: |-
                  If true, the hub deletes the image and the record of its version, even if it is a last copy. The command
                  shoal delete-image sets it.
                type: boolean
              image:
                description: What is known about the image. The hub writes it.
                properties:
                  bytes:
                    description: The size of all its blobs in bytes. Other images
                      may share some of them.
                    format: int64
                    type: integer
                  clusters:
                    description: The clusters in which Pods still used the model at
                      its deletion.
                    items:
                      type: string
                    type: array
                    x-kubernetes-list-type: atomic
                  digest:
                    description: The digest of its index.
                    pattern: ^sha256:[0-9a-f]{64}$
                    type: string
                  distribution:
                    description: The name of the deleted ModelDistribution. It is
                      empty if the hub has not seen the deletion.
                    type: string
                  name:
                    description: Its name in the built-in registry, as NAMESPACE/modelName:modelVersion.
                    type: string
                  record:
                    description: Its source and revision, as in the annotation shoal.dev/record.
                      Without a record, only a person deletes the image.
                    type: string
                  secret:
                    description: The name of the Secret with which the source was
                      read.
                    type: string
                  since:
                    description: Since when it is retained.
                    format: date-time
                    type: string
                required:
                - digest
                - name
                - since
                type: object
                x-kubernetes-validations:
                - message: only spec.delete can change
                  rule: self == oldSelf
            required:
            - image
            type: object
          status:
            description: What the hub has found out about the image.
            properties:
              deleted:
                description: Whether the image is gone, as spec.delete has asked.
                  The hub then deletes this object.
                type: boolean
              lastCopy:
                description: |-
                  Why the image could not be packed again when the hub last checked. Such an image stays until a person deletes
                  it. If this is empty, the image goes when another model needs its room.
                type: string
              waitsFor:
                description: Why the image is not deleted yet, although spec.delete
                  is true.
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources: {}
