# Prints the checksums of a model that only the annotation names: kubectl logs by-name
apiVersion: v1
kind: Pod
metadata:
  name: by-name
  annotations:
    shoal.dev/use: hf://HuggingFaceTB/SmolLM2-135M-Instruct
spec:
  restartPolicy: Never
  containers:
  - name: read
    image: docker.io/library/busybox:1.37
    command: [find, -L, $(SHOAL_MODEL), -type, f, -exec, sha256sum, "{}", +]
