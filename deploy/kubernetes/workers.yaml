# deploy/helm/render.sh generates this file from the chart. See docs/guides/kubernetes.md.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dm-worker
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: worker}
---
apiVersion: v1
kind: Service
metadata:
  name: dm-worker
  labels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: worker}
spec:
  clusterIP: None
  # A pod becomes ready only after the leader has reached it by its name.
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
  # No pod is ready until the cluster has a leader, so the pods cannot start in order. With this policy, a rollout
  # replaces a healthy pod even while one with a lower number is down. Run `dmctl cluster status --wait` before it.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: worker}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # The graceful shutdown has a timeout of 20 s.
      terminationGracePeriodSeconds: 30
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
          image: localhost/raft-dm:0.5.0
          imagePullPolicy: IfNotPresent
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
            - --worker-addr=[::]:8262
            - --advertise-addr=$(POD).dm-worker:8262
            - --join=dm-master-0.dm-master:8261,dm-master-1.dm-master:8261,dm-master-2.dm-master:8261
            - --spool-limit-mb=16384
            - --data-dir=/var/lib/raft-dm/worker
            - --join-token-path=/etc/raft-dm-token/join.token
          ports:
            - {name: worker, containerPort: 8262}
          # The disruption budget counts the pods that pass this probe. A rollout waits only for the pod that it has replaced.
          readinessProbe:
            httpGet: {path: /readyz, port: worker, scheme: HTTP}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /livez, port: worker, scheme: HTTP}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 512Mi
          volumeMounts:
            - {name: data, mountPath: /var/lib/raft-dm}
            - {name: tmp, mountPath: /tmp}
            - {name: token, mountPath: /etc/raft-dm-token, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: token
          secret: {secretName: "raft-dm-token", defaultMode: 288} # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
