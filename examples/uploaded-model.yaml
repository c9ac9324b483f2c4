# What "shoal distribute ./my-model --print" prints. It waits until "shoal distribute ./my-model" has uploaded the files.
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata:
  name: my-model-v1
  namespace: default
spec:
  modelName: my-model
  modelSource:
    image:
      reference: registry.shoal.internal/default/my-model:v1
  modelVersion: v1
  targets:
    clusters:
      allClusters: true
