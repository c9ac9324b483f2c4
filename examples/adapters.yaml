# vLLM with LoRA adapters that appear while it runs (docs/adapters.md). Add one, and ask for the model sql-v1:
#   shoal distribute ./sql --label adapter-for=qwen3-8b
apiVersion: apps/v1
kind: Deployment
metadata:
  name: vllm-adapters
spec:
  selector:
    matchLabels: {app: vllm-adapters}
  template:
    metadata:
      labels: {app: vllm-adapters}
      annotations:
        shoal.dev/use: hf://Qwen/Qwen3-8B
    spec:
      containers:
      - name: vllm
        image: vllm/vllm-openai:v0.36.0
        command: [vllm, serve]
        args: [Qwen/Qwen3-8B, --served-model-name=qwen3-8b, --enable-lora, --max-lora-rank=64]
        env:
        - {name: VLLM_PLUGINS, value: lora_filesystem_resolver}
        - {name: VLLM_LORA_RESOLVER_CACHE_DIR, value: /adapters}
        # This also opens /v1/load_lora_adapter. Keep that route from clients that you do not trust.
        - {name: VLLM_ALLOW_RUNTIME_LORA_UPDATING, value: "true"}
        readinessProbe:
          httpGet: {path: /health, port: 8000}
        resources:
          limits: {nvidia.com/gpu: 1}
        volumeMounts:
        - {name: adapters, mountPath: /adapters, readOnly: true}
      volumes:
      - name: adapters
        csi:
          driver: csi.shoal.dev
          readOnly: true
          volumeAttributes:
            selector: adapter-for=qwen3-8b
