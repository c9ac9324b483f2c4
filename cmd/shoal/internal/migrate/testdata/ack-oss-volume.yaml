# The shape of ACK's guides for inference: a static OSS volume, whose claim selects it by a label.
apiVersion: v1
kind: Secret
metadata: {name: oss-secret}
stringData: {akId: hush-id, akSecret: hush-secret}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: llm-model
  labels: {alicloud-pvname: llm-model}
spec:
  capacity: {storage: 30Gi}
  accessModes: [ReadOnlyMany]
  csi:
    driver: ossplugin.csi.alibabacloud.com
    volumeHandle: llm-model
    nodePublishSecretRef: {name: oss-secret, namespace: default}
    volumeAttributes:
      bucket: models-poc
      url: oss-cn-hangzhou-internal.aliyuncs.com
      otherOpts: -o umask=022 -o allow_other
      path: /Qwen3-32B/
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: llm-model}
spec:
  accessModes: [ReadOnlyMany]
  resources: {requests: {storage: 30Gi}}
  selector: {matchLabels: {alicloud-pvname: llm-model}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: inference}
spec:
  selector: {matchLabels: {app: inference}}
  template:
    metadata: {labels: {app: inference}}
    spec:
      containers:
      - name: vllm
        image: registry.example.com/ai/vllm:v0.10.0
        command: [sh, -c, vllm serve /models/Qwen3-32B/ --port 8000 --tensor-parallel-size 2]
        volumeMounts:
        - {name: model, mountPath: /models/Qwen3-32B}
      volumes:
      - name: model
        persistentVolumeClaim: {claimName: llm-model}
