# Prints the checksums of the model that "shoal distribute hf://Qwen/Qwen3-0.6B" has brought: kubectl logs first-model
apiVersion: v1
kind: Pod
metadata:
  name: first-model
spec:
  restartPolicy: Never
  containers:
  - name: read
    image: docker.io/library/busybox:1.37
    command: [find, /model, -type, f, -exec, sha256sum, "{}", +]
    volumeMounts:
    - name: model
      mountPath: /model
  volumes:
  - name: model
    persistentVolumeClaim:
      claimName: qwen3-0.6b-v1
      readOnly: true
