# What "shoal distribute hf://Qwen/Qwen3-0.6B --print" prints. It names no registry, so the built-in one gets the image.
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata:
  name: qwen3-0.6b-v1
  namespace: default
spec:
  modelName: qwen3-0.6b
  modelSource:
    huggingFace:
      model: Qwen/Qwen3-0.6B
      revision: main
  modelVersion: v1
  targets:
    clusters:
      allClusters: true
