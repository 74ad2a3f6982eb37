# deploy/helm/render.sh generates this file from the chart. See docs/guides/kubernetes.md.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dm-master
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
---
apiVersion: v1
kind: Service
metadata:
  name: dm-master
  labels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
spec:
  clusterIP: None
  # A pod becomes ready only after the leader has reached it by its name.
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
  replicas: 3
  # No pod is ready until the cluster has a leader, so the pods cannot start in order. With this policy, a rollout
  # replaces a healthy pod even while one with a lower number is down. Run `dmctl cluster status --wait` before it.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
  template:
    metadata:
      labels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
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
                  matchLabels: {app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: master}
      containers:
        - name: dm-master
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
            # For `kubectl exec service/raft-dm -- dmctl ...`.
            - {name: DM_MASTER_ADDR, value: "127.0.0.1:8261"}
            - {name: DM_JOIN_TOKEN_PATH, value: /etc/raft-dm-token/join.token}
          command:
            - dm-master
            - --name=$(POD)
            - --master-addr=[::]:8261
            - --advertise-addr=$(POD).dm-master:8261
            - --peer-urls=http://[::]:8291
            - --advertise-peer-urls=http://$(POD).dm-master:8291
            - --initial-cluster=dm-master-0=http://dm-master-0.dm-master:8291,dm-master-1=http://dm-master-1.dm-master:8291,dm-master-2=http://dm-master-2.dm-master:8291
            - --wait-for-name
            - --secret-key-path=/etc/raft-dm/secret.key
            - --data-dir=/var/lib/raft-dm/master
            - --join-token-path=/etc/raft-dm-token/join.token
          ports:
            - {name: client, containerPort: 8261}
            - {name: peer, containerPort: 8291}
          # The disruption budget counts the pods that pass this probe. A rollout waits only for the pod that it has replaced.
          readinessProbe:
            httpGet: {path: /readyz, port: client, scheme: HTTP}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /livez, port: client, scheme: HTTP}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
          volumeMounts:
            - {name: data, mountPath: /var/lib/raft-dm}
            - {name: tmp, mountPath: /tmp}
            - {name: key, mountPath: /etc/raft-dm, readOnly: true}
            - {name: token, mountPath: /etc/raft-dm-token, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: key
          secret: {secretName: "raft-dm-key", defaultMode: 288} # 0440
        - name: token
          secret: {secretName: "raft-dm-token", defaultMode: 288} # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
