# vLLM on a GPU. docs/vllm.md says how far this is tested.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: vllm
spec:
  progressDeadlineSeconds: 1800 # the first Pod waits for its model and its image
  selector:
    matchLabels: {app: vllm}
  template:
    metadata:
      labels: {app: vllm}
      annotations:
        shoal.dev/use: hf://Qwen/Qwen3-8B
    spec:
      enableServiceLinks: false # a Service called vllm would set VLLM_PORT
      containers:
      - name: server
        image: vllm/vllm-openai:v0.36.0
        args: [Qwen/Qwen3-8B, --max-model-len=8192] # the full context needs more GPU memory
        ports:
        - containerPort: 8000
        readinessProbe:
          httpGet: {path: /health, port: 8000}
        resources:
          limits: {nvidia.com/gpu: 1}
        volumeMounts:
        - {name: shm, mountPath: /dev/shm}
      volumes:
      - name: shm
        emptyDir: {medium: Memory}
