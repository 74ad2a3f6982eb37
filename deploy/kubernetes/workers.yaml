# Run at least two workers, so that sources can fail over.
# They need the secret raft-dm-token: see docs/reference/install.md.
apiVersion: v1
kind: Service
metadata:
  name: dm-worker
spec:
  clusterIP: None
  # The leader connects to a worker as soon as it has registered.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: worker}
  ports:
    - {name: worker, port: 8262}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dm-worker
spec:
  serviceName: dm-worker
  replicas: 2
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: worker}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The graceful shutdown has a timeout of 20 s.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: worker}
      containers:
        - name: dm-worker
          image: localhost/raft-dm:0.3.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          command:
            - dm-worker
            - --name=$(POD)
            - --worker-addr=0.0.0.0:8262
            - --advertise-addr=$(POD).dm-worker:8262
            - --join=dm-master-0.dm-master:8261,dm-master-1.dm-master:8261,dm-master-2.dm-master:8261
            - --data-dir=/var/lib/raft-dm/worker
            - --join-token-path=/etc/raft-dm-token/join.token
            # Large transactions spill to the volume. Relay logs and dump files need additional space.
            - --spool-limit-mb=16384
          ports:
            - {name: worker, containerPort: 8262}
          readinessProbe:
            httpGet: {path: /ready, port: worker}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /health, port: worker}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: "1", memory: 512Mi}
            limits: {memory: 2Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raft-dm}
            - {name: token, mountPath: /etc/raft-dm-token, readOnly: true}
      volumes:
        - name: token
          secret: {secretName: raft-dm-token, defaultMode: 288} # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dm-worker
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: worker}
