# vLLM without a GPU. docs/vllm.md says how far this is tested.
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
        shoal.dev/use: hf://HuggingFaceTB/SmolLM2-135M-Instruct
    spec:
      enableServiceLinks: false # a Service called vllm would set VLLM_PORT
      containers:
      - name: server
        image: vllm/vllm-openai-cpu:v0.36.0
        args: [HuggingFaceTB/SmolLM2-135M-Instruct, --enforce-eager, --dtype=float32, --max-model-len=256]
        env:
        - {name: VLLM_CPU_KVCACHE_SPACE, value: "1"} # in GiB
        ports:
        - containerPort: 8000
        readinessProbe:
          httpGet: {path: /health, port: 8000}
        resources:
          requests: {memory: 4Gi}
        volumeMounts:
        - {name: shm, mountPath: /dev/shm}
      volumes:
      - name: shm
        emptyDir: {medium: Memory}
