# KServe, for a ModelDistribution qwen3-8b with the volume CSI or Fluid, and without huggingFaceName. If your KServe
# adds the volume to Pods in its own webhook, set steering.webhook in Shoal's chart.
# This example was not run: the test clusters have no GPU.
apiVersion: serving.kserve.io/v1beta1
kind: InferenceService
metadata:
  name: qwen3-8b
spec:
  predictor:
    model:
      modelFormat: {name: huggingface}
      args: [--model_name=qwen3-8b]
      storageUri: pvc://qwen3-8b/
      resources:
        limits: {nvidia.com/gpu: 1, cpu: "4", memory: 32Gi}
