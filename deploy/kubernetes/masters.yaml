# Three masters. They need the secrets raft-dm-key and raft-dm-token: see docs/reference/install.md.
apiVersion: v1
kind: Service
metadata:
  name: dm-master
spec:
  clusterIP: None
  # A master is ready only once there is a leader, so the masters must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
  ports:
    - {name: client, port: 8261}
    - {name: peer, port: 8291}
---
# This service routes dmctl and the web page to any master that is in contact with a leader.
apiVersion: v1
kind: Service
metadata:
  name: raft-dm
spec:
  selector: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
  ports:
    - {name: client, port: 8261}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dm-master
spec:
  serviceName: dm-master
  # This must match --initial-cluster.
  replicas: 3
  # The cluster forms only when all three masters are up.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
  template:
    metadata:
      labels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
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
                  matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
      containers:
        - name: dm-master
          image: localhost/raft-dm:0.3.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # For `kubectl exec dm-master-0 -- dmctl ...`.
            - {name: DM_MASTER_ADDR, value: "127.0.0.1:8261"}
            - {name: DM_JOIN_TOKEN_PATH, value: /etc/raft-dm-token/join.token}
          command:
            - dm-master
            - --name=$(POD)
            - --master-addr=0.0.0.0:8261
            - --advertise-addr=$(POD).dm-master:8261
            - --peer-urls=http://0.0.0.0:8291
            - --advertise-peer-urls=http://$(POD).dm-master:8291
            - --initial-cluster=dm-master-0=http://dm-master-0.dm-master:8291,dm-master-1=http://dm-master-1.dm-master:8291,dm-master-2=http://dm-master-2.dm-master:8291
            - --data-dir=/var/lib/raft-dm/master
            - --secret-key-path=/etc/raft-dm/secret.key
            - --join-token-path=/etc/raft-dm-token/join.token
          ports:
            - {name: client, containerPort: 8261}
            - {name: peer, containerPort: 8291}
          readinessProbe:
            httpGet: {path: /health, port: client}
            periodSeconds: 2
          # /health would kill masters that have no leader, so none could ever be elected.
          livenessProbe:
            httpGet: {path: /status, port: client}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raft-dm}
            - {name: key, mountPath: /etc/raft-dm, readOnly: true}
            - {name: token, mountPath: /etc/raft-dm-token, readOnly: true}
      volumes:
        - name: key
          secret: {secretName: raft-dm-key, defaultMode: 288} # 0440
        - name: token
          secret: {secretName: raft-dm-token, defaultMode: 288} # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dm-master
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
