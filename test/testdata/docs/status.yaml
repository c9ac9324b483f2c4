# What the hub reports in each state that docs/not-ready.md#follow-a-model shows (controller/hub/status.go and conditions.go).
pending:
  observedGeneration: 1
  phase: Pending
  registries:
  - {reference: "model-distribution-registry.cn-hangzhou.cr.aliyuncs.com/qwen/qwen3-8b:v1", state: Pending}
  - {reference: "model-distribution-registry.cn-beijing.cr.aliyuncs.com/test/qwen3-8b:v1", state: Pending}
  clusters:
  - {name: beijing, message: the cluster has no ModelReplica yet}
  - {name: hangzhou, message: the cluster has no ModelReplica yet}
  summary: {registries: 0/2, clusters: 0/2}
  conditions:
  - {type: SourceResolved, status: "False", reason: InProgress, message: "the files of the source are being listed", lastTransitionTime: null}
  - {type: Packaged, status: "False", reason: Waiting, message: "the packing has not started yet", lastTransitionTime: null}
  - {type: Synced, status: "False", reason: Waiting, message: "the image is not packed yet", lastTransitionTime: null}
  - {type: Distributed, status: "False", reason: Waiting, message: "the image is not packed yet", lastTransitionTime: null}
  - {type: Preloaded, status: "False", reason: Waiting, message: "not every cluster has its ModelReplica yet", lastTransitionTime: null}
  - {type: Ready, status: "False", reason: Incomplete, message: "SourceResolved: the files of the source are being listed", lastTransitionTime: null}

packing:
  observedGeneration: 1
  phase: Packing
  revision: sha256:4be1c7a3d9f20f6f8a51c3be7a6d5e9c0b1f2a3948576d6c5b4a39281706f5e4
  packing: {totalBytes: 16400000000, doneBytes: 4100000000, reusedBytes: 4900000000, bytesPerSecond: 214748364}
  registries:
  - {reference: "model-distribution-registry.cn-hangzhou.cr.aliyuncs.com/qwen/qwen3-8b:v1", state: Pushing, bytes: 9000000000,
    transfer: {slowest: Reading, bytesPerSecond: 214748364}}
  - {reference: "model-distribution-registry.cn-beijing.cr.aliyuncs.com/test/qwen3-8b:v1", state: Pending}
  clusters:
  - {name: beijing, message: the cluster has no ModelReplica yet}
  - {name: hangzhou, message: the cluster has no ModelReplica yet}
  summary: {packed: 54%, registries: 0/2, clusters: 0/2}
  conditions:
  - {type: SourceResolved, status: "True", reason: Done, message: "the source's revision is sha256:4be1c7a3d9f20f6f8a51c3be7a6d5e9c0b1f2a3948576d6c5b4a39281706f5e4", lastTransitionTime: null}
  - {type: Packaged, status: "False", reason: InProgress, message: "the model is being packed: 8.382GiB of 15.27GiB", lastTransitionTime: null}
  - {type: Synced, status: "False", reason: Waiting, message: "the image is not packed yet", lastTransitionTime: null}
  - {type: Distributed, status: "False", reason: Waiting, message: "the image is not packed yet", lastTransitionTime: null}
  - {type: Preloaded, status: "False", reason: Waiting, message: "not every cluster has its ModelReplica yet", lastTransitionTime: null}
  - {type: Ready, status: "False", reason: Incomplete, message: "Packaged: the model is being packed: 8.382GiB of 15.27GiB", lastTransitionTime: null}

syncing:
  observedGeneration: 1
  phase: Syncing
  revision: sha256:4be1c7a3d9f20f6f8a51c3be7a6d5e9c0b1f2a3948576d6c5b4a39281706f5e4
  digest: sha256:9e2b1f0a7c6d5e4f3a2b1c0d9e8f7a6b5c4d3e2f1a0b9c8d7e6f5a4b3c2d1e0f
  bytes: 16400000000
  packing: {totalBytes: 16400000000, doneBytes: 11500000000, reusedBytes: 4900000000}
  registries:
  - {reference: "model-distribution-registry.cn-hangzhou.cr.aliyuncs.com/qwen/qwen3-8b:v1", state: Synced, bytes: 16400000000}
  - {reference: "model-distribution-registry.cn-beijing.cr.aliyuncs.com/test/qwen3-8b:v1", state: Copying, bytes: 9300000000}
  clusters:
  - {name: beijing, message: the cluster has no ModelReplica yet}
  - {name: hangzhou, ready: true, nodes: {wanted: 8, onDisk: 5, inMemory: 3}}
  summary: {packed: 100%, registries: 1/2, clusters: 1/2, preloaded: 5/8, inMemory: 3/8}
  conditions:
  - {type: SourceResolved, status: "True", reason: Done, message: "the source's revision is sha256:4be1c7a3d9f20f6f8a51c3be7a6d5e9c0b1f2a3948576d6c5b4a39281706f5e4", lastTransitionTime: null}
  - {type: Packaged, status: "True", reason: Done, message: "the image is sha256:9e2b1f0a7c6d5e4f3a2b1c0d9e8f7a6b5c4d3e2f1a0b9c8d7e6f5a4b3c2d1e0f", lastTransitionTime: null}
  - {type: Synced, status: "False", reason: InProgress, message: "not copied yet: model-distribution-registry.cn-beijing.cr.aliyuncs.com/test/qwen3-8b:v1", lastTransitionTime: null}
  - {type: Distributed, status: "False", reason: Waiting, message: "these clusters wait until their registry has the image: beijing", lastTransitionTime: null}
  - {type: Preloaded, status: "False", reason: Waiting, message: "not every cluster has its ModelReplica yet", lastTransitionTime: null}
  - {type: Ready, status: "False", reason: Incomplete, message: "Synced: not copied yet: model-distribution-registry.cn-beijing.cr.aliyuncs.com/test/qwen3-8b:v1", lastTransitionTime: null}

failed:
  observedGeneration: 1
  phase: Syncing
  revision: sha256:4be1c7a3d9f20f6f8a51c3be7a6d5e9c0b1f2a3948576d6c5b4a39281706f5e4
  digest: sha256:9e2b1f0a7c6d5e4f3a2b1c0d9e8f7a6b5c4d3e2f1a0b9c8d7e6f5a4b3c2d1e0f
  bytes: 16400000000
  packing: {totalBytes: 16400000000, doneBytes: 11500000000, reusedBytes: 4900000000}
  registries:
  - {reference: "model-distribution-registry.cn-hangzhou.cr.aliyuncs.com/qwen/qwen3-8b:v1", state: Failed, message: "there is no Secret push-secret in namespace default: create it, and the model continues by itself"}
  - {reference: "model-distribution-registry.cn-beijing.cr.aliyuncs.com/test/qwen3-8b:v1", state: Synced, bytes: 16400000000}
  clusters:
  - name: beijing
    replica: default.qwen3-8b-v1
    ready: true
    nodes:
      wanted: 8
      onDisk: 7
      inMemory: 5
      failed: 1
      failures: [{node: gpu-7, reason: TransferFailed, message: "the disk of this node has no room for the model: free 13.2GiB more, or choose other nodes"}]
  - {name: hangzhou, message: the cluster has no ModelReplica yet}
  summary: {packed: 100%, registries: 1/2, clusters: 1/2, preloaded: 7/8, inMemory: 5/8}
  conditions:
  - {type: SourceResolved, status: "True", reason: Done, message: "the source's revision is sha256:4be1c7a3d9f20f6f8a51c3be7a6d5e9c0b1f2a3948576d6c5b4a39281706f5e4", lastTransitionTime: null}
  - {type: Packaged, status: "True", reason: Done, message: "the image is sha256:9e2b1f0a7c6d5e4f3a2b1c0d9e8f7a6b5c4d3e2f1a0b9c8d7e6f5a4b3c2d1e0f", lastTransitionTime: null}
  - {type: Synced, status: "False", reason: Failed, message: "model-distribution-registry.cn-hangzhou.cr.aliyuncs.com/qwen/qwen3-8b:v1: there is no Secret push-secret in namespace default: create it, and the model continues by itself", lastTransitionTime: null}
  - {type: Distributed, status: "False", reason: Waiting, message: "these clusters wait until their registry has the image: hangzhou", lastTransitionTime: null}
  - {type: Preloaded, status: "False", reason: Waiting, message: "not every cluster has its ModelReplica yet", lastTransitionTime: null}
  - {type: Ready, status: "False", reason: Incomplete, message: "Synced: model-distribution-registry.cn-hangzhou.cr.aliyuncs.com/qwen/qwen3-8b:v1: there is no Secret push-secret in namespace default: create it, and the model continues by itself", lastTransitionTime: null}

ready:
  observedGeneration: 1
  phase: Ready
  revision: sha256:4be1c7a3d9f20f6f8a51c3be7a6d5e9c0b1f2a3948576d6c5b4a39281706f5e4
  digest: sha256:9e2b1f0a7c6d5e4f3a2b1c0d9e8f7a6b5c4d3e2f1a0b9c8d7e6f5a4b3c2d1e0f
  bytes: 16400000000
  packing: {totalBytes: 16400000000, doneBytes: 11500000000, reusedBytes: 4900000000}
  registries:
  - {reference: "model-distribution-registry.cn-hangzhou.cr.aliyuncs.com/qwen/qwen3-8b:v1", state: Synced, bytes: 16400000000}
  - {reference: "model-distribution-registry.cn-beijing.cr.aliyuncs.com/test/qwen3-8b:v1", state: Synced, bytes: 16400000000}
  clusters:
  - {name: beijing, ready: true, nodes: {wanted: 4, onDisk: 4, inMemory: 4, preferred: true}}
  - {name: hangzhou, ready: true, nodes: {wanted: 8, onDisk: 8, inMemory: 8, preferred: true}}
  summary: {packed: 100%, registries: 2/2, clusters: 2/2, preloaded: 12/12, inMemory: 12/12}
  conditions:
  - {type: SourceResolved, status: "True", reason: Done, message: "the source's revision is sha256:4be1c7a3d9f20f6f8a51c3be7a6d5e9c0b1f2a3948576d6c5b4a39281706f5e4", lastTransitionTime: null}
  - {type: Packaged, status: "True", reason: Done, message: "the image is sha256:9e2b1f0a7c6d5e4f3a2b1c0d9e8f7a6b5c4d3e2f1a0b9c8d7e6f5a4b3c2d1e0f", lastTransitionTime: null}
  - {type: Synced, status: "True", reason: Done, message: "2 registries have the image", lastTransitionTime: null}
  - {type: Distributed, status: "True", reason: Done, message: "2 clusters have a ModelReplica", lastTransitionTime: null}
  - {type: Preloaded, status: "True", reason: Done, message: "12 nodes have the model", lastTransitionTime: null}
  - {type: Ready, status: "True", reason: Done, message: "Pods can use the model", lastTransitionTime: null}
