# SGLang, for a ModelDistribution with volume: ImageVolume.
# This example was not run: the test clusters have no GPU.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: sglang
spec:
  selector:
    matchLabels: {app: sglang}
  template:
    metadata:
      labels: {app: sglang}
    spec:
      imagePullSecrets:
      - name: registry-login
      containers:
      - name: server
        image: lmsysorg/sglang
        command: [python3, -m, sglang.launch_server]
        args: [--model-path=/model, --served-model-name=Qwen/Qwen3-8B, --host=0.0.0.0, --port=30000]
        ports:
        - containerPort: 30000
        readinessProbe:
          httpGet: {path: /health, port: 30000}
          timeoutSeconds: 10
        resources:
          limits: {nvidia.com/gpu: 1}
        volumeMounts:
        - {name: model, mountPath: /model, readOnly: true}
        - {name: shm, mountPath: /dev/shm}
      volumes:
      - name: model
        image:
          reference: registry.example.com/models/qwen3-8b:v1
      - name: shm
        emptyDir: {medium: Memory}
