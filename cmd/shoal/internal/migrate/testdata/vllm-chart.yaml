# The shape of vLLM's example chart: an init container waits for a bucket whose name is in a Secret.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: demo
  labels: {app.kubernetes.io/managed-by: Helm}
spec:
  selector: {matchLabels: {release: demo}}
  template:
    metadata: {labels: {release: demo}}
    spec:
      initContainers:
      - name: wait
        image: amazon/aws-cli
        command: [/bin/bash]
        args:
        - -eucx
        - while aws --endpoint-url $ENDPOINT s3 sync --dryrun s3://$BUCKET/$FOLDER /data | grep -q download; do sleep 5; done
        env:
        - {name: FOLDER, value: opt-125m}
        - name: ENDPOINT
          valueFrom: {secretKeyRef: {name: demo, key: endpoint}}
        - name: BUCKET
          valueFrom: {secretKeyRef: {name: demo, key: bucket}}
        - name: AWS_ACCESS_KEY_ID
          valueFrom: {secretKeyRef: {name: demo, key: id}}
        volumeMounts:
        - {name: storage, mountPath: /data}
      containers:
      - name: vllm
        image: vllm/vllm-openai:latest
        command: [vllm, serve, /data/, --served-model-name, opt-125m]
        volumeMounts:
        - {name: storage, mountPath: /data}
      volumes:
      - name: storage
        persistentVolumeClaim: {claimName: demo-storage}
