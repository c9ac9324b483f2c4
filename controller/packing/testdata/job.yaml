---
automountServiceAccountToken: false
metadata:
  labels:
    shoal.dev/pack: 11111111-2222-3333-4444-555555555555
    velero.io/exclude-from-backup: "true"
  name: shoal-pack-11111111-2222-3333-4444-555555555555
  namespace: models
  ownerReferences:
  - apiVersion: ack.alibabacloud.com/v1alpha1
    controller: true
    kind: ModelDistribution
    name: qwen
    uid: 11111111-2222-3333-4444-555555555555
---
metadata:
  annotations:
    shoal.dev/pack-attempt: one
    shoal.dev/pack-input: sha256:8b68d7b3f9b5ab3f5b6010a0ce87b130a2ead249c50294372d50fc5e81d0a307
  labels:
    shoal.dev/pack: 11111111-2222-3333-4444-555555555555
    velero.io/exclude-from-backup: "true"
  name: shoal-pack-11111111-2222-3333-4444-555555555555
  namespace: models
  ownerReferences:
  - apiVersion: ack.alibabacloud.com/v1alpha1
    controller: true
    kind: ModelDistribution
    name: qwen
    uid: 11111111-2222-3333-4444-555555555555
spec:
  backoffLimit: 6
  podFailurePolicy:
    rules:
    - action: Ignore
      onPodConditions:
      - status: "True"
        type: DisruptionTarget
    - action: FailJob
      onExitCodes:
        containerName: pack
        operator: In
        values:
        - 1
  template:
    metadata:
      annotations:
        shoal.dev/pack-task: '{"namespace":"models","url":"https://shoal-controller.shoal-system.svc:7074/v1/packings/11111111-2222-3333-4444-555555555555","authority":"-----BEGIN
          CERTIFICATE-----","attempt":"one","spec":{"modelName":"qwen3-8b","modelVersion":"v1","modelSource":{"oss":{"region":"cn-hangzhou","bucket":"models-poc","path":"/qwen3-8b/v1","secret":"access"}},"targets":{"registries":[{"namespace":"ns","secret":"push-secret","host":"a.example.com","options":{"type":""}}]}},"rules":3,"keepTag":true,"reach":{"a.example.com":"http://127.0.0.1:5000"}}'
      labels:
        shoal.dev/pack: 11111111-2222-3333-4444-555555555555
        velero.io/exclude-from-backup: "true"
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - pack-job
        - --task
        - /task/task
        - --token
        - /token/token
        - --secrets
        - /secrets
        - --state
        - /state
        image: registry.example.com/shoal:v1
        name: pack
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: "1"
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /task
          name: task
          readOnly: true
        - mountPath: /token
          name: token
          readOnly: true
        - mountPath: /state
          name: state
        - mountPath: /var/run/shoal-component
          name: shoal-component
          readOnly: true
        - mountPath: /secrets/access
          name: secret-a
          readOnly: true
        - mountPath: /secrets/push-secret
          name: secret-b
          readOnly: true
      enableServiceLinks: false
      nodeSelector:
        pool: packers
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: shoal-pack-11111111-2222-3333-4444-555555555555
      volumes:
      - downwardAPI:
          items:
          - fieldRef:
              apiVersion: v1
              fieldPath: metadata.annotations['shoal.dev/pack-task']
            path: task
        name: task
      - name: token
        projected:
          sources:
          - serviceAccountToken:
              audience: shoal.dev
              path: token
      - emptyDir: {}
        name: state
      - downwardAPI:
          items:
          - fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
            path: pod
        name: shoal-component
      - name: secret-a
        secret:
          defaultMode: 288
          secretName: access
      - name: secret-b
        secret:
          defaultMode: 288
          secretName: push-secret
  ttlSecondsAfterFinished: 86400
status: {}
