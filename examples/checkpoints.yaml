# A training run whose checkpoints reach a running server (docs/checkpoints.md). Shell scripts stand in for both programs.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: trainer
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: trainer
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: shoal-model-editor}
subjects:
- {kind: ServiceAccount, name: trainer}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: trainer
spec:
  backoffLimit: 0
  template:
    spec:
      serviceAccountName: trainer
      restartPolicy: Never
      containers:
      - name: trainer
        image: busybox:1.37
        command: [/bin/sh, -ec]
        args:
        - |
          for step in 1 2 3 4 5 6 7 8 9 10; do
            mkdir -p /tmp/checkpoint-$step && cd /tmp/checkpoint-$step
            head -c 8000000 /dev/urandom > weights.bin
            sha256sum weights.bin > SHA256SUMS
            /opt/shoal/shoal distribute . --model-name sft --version step-$step --label run=sft --keep 3
          done
        volumeMounts:
        - {name: shoal, mountPath: /opt/shoal, readOnly: true}
      volumes:
      - name: shoal
        csi: {driver: csi.shoal.dev, readOnly: true, volumeAttributes: {program: "true"}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: sampler
spec:
  selector:
    matchLabels: {app: sampler}
  template:
    metadata:
      labels: {app: sampler}
    spec:
      containers:
      - name: sampler
        image: busybox:1.37
        command: [/bin/sh, -ec]
        args:
        - |
          trap exit TERM
          while sleep 1; do
            if cd -P /checkpoints/latest 2>/dev/null && [ "$PWD" != "$loaded" ]; then
              loaded=$PWD
              sha256sum -c SHA256SUMS > /dev/null
              echo "serving $loaded"
            fi
          done
        volumeMounts:
        - {name: checkpoints, mountPath: /checkpoints, readOnly: true}
      volumes:
      - name: checkpoints
        csi: {driver: csi.shoal.dev, readOnly: true, volumeAttributes: {selector: run=sft}}
