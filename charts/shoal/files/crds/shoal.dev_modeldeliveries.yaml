---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  labels:
    app.kubernetes.io/part-of: shoal
  name: modeldeliveries.shoal.dev
spec:
  group: shoal.dev
  names:
    kind: ModelDelivery
    listKind: ModelDeliveryList
    plural: modeldeliveries
    singular: modeldelivery
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.removedAt
      name: Removed
      type: date
    - jsonPath: .status.problem
      name: Problem
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          ModelDelivery carries a ModelReplica through a fleet engine to one cluster, and its state back. The hub writes it into
          the engine, which copies it to the cluster. Deleting it deletes no ModelReplica.

          Its name is the name of the ModelReplica, a dot, and the name of the cluster.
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
            description: What the cluster should do. The hub writes it.
            properties:
              removedAt:
                description: When the hub asked the cluster to delete the ModelReplica.
                format: date-time
                type: string
              replica:
                description: The name, labels, annotations and spec of the ModelReplica.
                  The cluster validates them.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              revision:
                description: A new value for each request. The cluster carries out
                  each revision once.
                maxLength: 64
                minLength: 1
                type: string
              successorOf:
                description: The UID of a deleted ModelReplica that should keep its
                  volumes for the next one.
                type: string
            required:
            - replica
            - revision
            type: object
          status:
            description: What the cluster has. The cluster writes it.
            properties:
              loginNamespace:
                description: The namespace in which the cluster expects the Secret
                  with the login for the registry.
                type: string
              loginRevision:
                description: The revision of the Secret from which the cluster has
                  last copied the login.
                type: string
              problem:
                description: Why the cluster cannot carry out that revision. It keeps
                  trying.
                type: string
              replica:
                description: The ModelReplica of the hub in the cluster, if there
                  is one.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              revision:
                description: The revision that the cluster has seen last.
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
