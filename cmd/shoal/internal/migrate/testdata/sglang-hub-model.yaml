# The shape of SGLang's example for one node: arguments in a list, a token as text, and the strategy Recreate.
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: nvidia}
handler: nvidia
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: sglang}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: sglang}}
  template:
    metadata: {labels: {app: sglang}}
    spec:
      runtimeClassName: nvidia
      containers:
      - name: server
        image: lmsysorg/sglang:latest
        command: [python3, -m, sglang.launch_server]
        args: [--model-path, Qwen/Qwen3-0.6B, --port, "30000"]
        env:
        - {name: HF_TOKEN, value: <token>}
        volumeMounts:
        - {name: cache, mountPath: /root/.cache/huggingface, readOnly: true}
      volumes:
      - name: cache
        hostPath: {path: /var/cache/huggingface}
