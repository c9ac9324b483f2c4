# vLLM, for a ModelDistribution qwen3-8b with huggingFaceName: Qwen/Qwen3-8B.
# This example was not run: the test clusters have no GPU.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: vllm
spec:
  selector:
    matchLabels: {app: vllm}
  template:
    metadata:
      labels: {app: vllm}
    spec:
      enableServiceLinks: false # a Service called vllm would set VLLM_PORT
      containers:
      - name: server
        image: vllm/vllm-openai
        args: [--model=Qwen/Qwen3-8B]
        env:
        - {name: HF_HUB_CACHE, value: /hub}
        - {name: HF_HUB_OFFLINE, value: "1"}
        ports:
        - containerPort: 8000
        readinessProbe:
          httpGet: {path: /health, port: 8000}
        resources:
          limits: {nvidia.com/gpu: 1}
        volumeMounts:
        - {name: model, mountPath: /hub, readOnly: true}
        - {name: shm, mountPath: /dev/shm}
      volumes:
      - name: model
        persistentVolumeClaim: {claimName: qwen3-8b, readOnly: true}
      - name: shm
        emptyDir: {medium: Memory}
