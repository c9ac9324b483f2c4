# As kubectl get prints a namespace. The OSS volume has the whole bucket, and its key in the attributes.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: bucket}
  spec:
    csi:
      driver: ossplugin.csi.alibabacloud.com
      volumeHandle: bucket
      volumeAttributes: {bucket: models-poc, url: "https://oss-ap-southeast-1.aliyuncs.com", akId: hush-id, akSecret: hush-secret}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: bucket, namespace: llm}
  spec: {volumeName: bucket}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: logs
    namespace: llm
    annotations: {pv.kubernetes.io/bind-completed: "yes"}
    finalizers: [kubernetes.io/pvc-protection]
  spec: {volumeName: disk-1, storageClassName: disk}
- apiVersion: v1
  kind: Secret
  metadata: {name: api-key, namespace: llm}
  data: {key: hush}
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: settings, namespace: llm, resourceVersion: "7"}
  data: {MODEL: /bucket/qwen3-8b/v1}
- apiVersion: v1
  kind: Service
  metadata: {name: qwen, namespace: llm}
  spec: {selector: {app: qwen}, clusterIP: 10.0.0.7, clusterIPs: [10.0.0.7], ports: [{port: 8000}]}
  status: {loadBalancer: {}}
- apiVersion: v1
  kind: Service
  metadata: {name: other, namespace: llm}
  spec: {selector: {app: other}}
- apiVersion: apps/v1
  kind: Deployment
  metadata:
    name: qwen
    namespace: llm
    uid: 0b5e7a52-7f0c-4c4e-9a51-3d1c2f6e8b90
    generation: 3
    annotations: {deployment.kubernetes.io/revision: "3", kubectl.kubernetes.io/last-applied-configuration: "{}", team: search}
  spec:
    selector: {matchLabels: {app: qwen}}
    template:
      metadata: {labels: {app: qwen}}
      spec:
        nodeSelector: {nodegroup: gpu}
        containers:
        - name: sglang
          image: lmsysorg/sglang:latest
          command: [sh, -c, 'python -m sglang.launch_server --model-path "$MODEL" --api-key "$KEY"']
          envFrom: [{configMapRef: {name: settings}}]
          env: [{name: KEY, valueFrom: {secretKeyRef: {name: api-key, key: key}}}]
          volumeMounts: [{name: bucket, mountPath: /bucket}, {name: logs, mountPath: /logs}]
        volumes:
        - {name: bucket, persistentVolumeClaim: {claimName: bucket}}
        - {name: logs, persistentVolumeClaim: {claimName: logs}}
  status: {replicas: 1}
