# One ModelDistribution for each source; modeldistribution.yaml has the one for OSS. Copy the one that you need.
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata:
  name: qwen3-8b-ms
spec:
  modelName: qwen3-8b
  modelVersion: ms-1
  modelSource:
    modelScope:
      model: Qwen/Qwen3-8B
      revision: master
    exclude: ["*.md", figures/*]
  targets:
    registries:
    - namespace: qwen          # no secret: a temporary token of the instance
      options:
        type: ACR
        instanceId: cri-xxxxx
        instanceName: model-distribution
        region: cn-beijing
        vpc: true
    clusters:
      names: [beijing-1, beijing-2]
      namespaces: [serving]
---
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata:
  name: llama-3.1-8b
spec:
  modelName: llama-3.1-8b
  modelVersion: main-2026-11
  modelSource:
    huggingFace:
      model: meta-llama/Llama-3.1-8B
      endpoint: https://hf-mirror.example.com
      secret: hf               # kubectl create secret generic hf --from-literal=token=hf_...
    weights: One               # leaves out the second copy in original/
  targets:
    registries:
    - host: harbor.example.com
      namespace: models
      secret: push-secret
      options:
        type: Generic
    clusters:
      selector:
        matchLabels: {env: production}
      volume: ImageVolume
      preloadConfig:
        tier: Disk
        nodeCount: 3
---
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata:
  name: embedder
spec:
  modelName: embedder
  modelVersion: v7
  modelSource:
    s3:
      region: us-east-1
      bucket: models
      path: embedder/v7
      endpoint: http://minio.storage.svc:9000
      secret: minio
  targets:
    registries:
    - host: registry.internal:5000
      repository: team/embedders/large
      insecure: true  # the mirror needs its own entry, too
      options:
        type: Generic
        region: dc-1
    - host: registry.example.com
      namespace: team
      secret: push-secret
      options:
        type: Generic
        region: dc-2
    clusters:
      allClusters: true
      preloadConfig:
        nodeSelector: {pool: cpu}
        priority: 10
---
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata:
  name: released
spec:
  modelName: qwen3-8b
  modelVersion: released-1
  modelSource:
    image:
      reference: registry.example.com/releases/qwen3-8b:v1
      secret: pull-secret
  targets:
    registries:
    - namespace: qwen
      secret: push-secret
      options: {type: ACR, instanceName: model-distribution, region: cn-hangzhou}
  deletionPolicy: Delete
---
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata:
  name: tuned
spec:
  modelName: tuned
  modelVersion: "20261126"
  modelSource:
    pvc:
      claimName: checkpoints
      path: run-42/final
    exclude: [optimizer*]
  targets:
    registries:
    - host: registry.example.com
      namespace: training
      secret: push-secret
      options: {type: Generic}
    clusters:
      allClusters: true
      preloadConfig: {}        # every node that runs Shoal, disk and page cache
---
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata:
  name: gemma
spec:
  modelName: gemma
  modelVersion: v1
  modelSource:
    gcs:
      bucket: models
      path: gemma/v1
      secret: gcs              # kubectl create secret generic gcs --from-file=key.json
  targets:
    clusters:
      allClusters: true
---
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata:
  name: phi
spec:
  modelName: phi
  modelVersion: v1
  modelSource:
    azureBlob:                 # no secret: the hub's workload identity, if hub.roles allows it
      account: mycompany
      container: models
      path: phi/v1
  targets:
    clusters:
      allClusters: true
