# The shape of SGLang's example for several nodes: a StatefulSet, a script of several lines, and a folder of the node.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: sglang}
spec:
  replicas: 2
  serviceName: ""
  selector: {matchLabels: {app: sglang}}
  template:
    metadata: {labels: {app: sglang}}
    spec:
      containers:
      - name: server
        image: lmsysorg/sglang:latest
        command: [/bin/bash, -c]
        args:
        - |
          python3 -m sglang.launch_server \
            --model /weights \
            --nnodes 2 --node-rank $RANK
        env:
        - name: RANK
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
        resources:
          requests:
        volumeMounts:
        - {name: shm, mountPath: /dev/shm}
        - {name: llm, mountPath: /weights}
      volumes:
      - name: shm
        emptyDir: {medium: Memory}
      - name: llm
        hostPath: {path: /mnt/weights}
