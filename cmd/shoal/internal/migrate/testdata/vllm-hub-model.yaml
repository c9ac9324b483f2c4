# The shape of vLLM's guide for Kubernetes: a script, a token in a Secret, and a claim as the download cache.
apiVersion: v1
kind: Secret
metadata: {name: hub-login}
stringData: {token: hush-hush}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: downloads}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 40Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: chat, namespace: default}
spec:
  selector: {matchLabels: {app: chat}}
  template:
    metadata: {labels: {app: chat}}
    spec:
      aFieldOfANewerKubernetes: {count: 9007199254740993}
      containers:
      - name: server
        image: vllm/vllm-openai:latest
        command: ["/bin/sh", "-c"]
        args: ["vllm serve Qwen/Qwen3-8B --trust-remote-code --max_num_batched_tokens 2048"]
        env:
        - name: HF_TOKEN
          valueFrom: {secretKeyRef: {name: hub-login, key: token}}
        resources: {limits: {cpu: 0.5, memory: 1024Mi, nvidia.com/gpu: "1"}}
        volumeMounts:
        - {name: cache, mountPath: /root/.cache/huggingface}
        - {name: templates, mountPath: /templates}
      volumes:
      - name: cache
        persistentVolumeClaim: {claimName: downloads}
      - name: templates
        configMap: {name: templates, defaultMode: 0644}
