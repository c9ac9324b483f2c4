# A Pod that sees a model as a Hugging Face cache, with the volume ImageVolume or Fluid. With CSI, set huggingFaceName
# in the ModelDistribution instead.
apiVersion: v1
kind: Pod
metadata:
  name: hub-cache
  annotations:
    revision: local # becomes the file refs/main
spec:
  containers:
  - name: server
    image: registry.example.com/your-server
    env:
    - {name: HF_HUB_CACHE, value: /hub}
    - {name: HF_HUB_OFFLINE, value: "1"}
    volumeMounts:
    - {name: model, mountPath: /hub/models--Qwen--Qwen3-8B/snapshots/local, readOnly: true}
    - {name: refs, mountPath: /hub/models--Qwen--Qwen3-8B/refs}
  volumes:
  - name: model
    image: # with Fluid: the claim
      reference: registry.example.com/models/qwen3-8b:v1
  - name: refs
    downwardAPI:
      items:
      - {path: main, fieldRef: {fieldPath: "metadata.annotations['revision']"}}
