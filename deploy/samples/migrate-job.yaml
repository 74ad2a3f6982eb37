# Copies and verifies databases with `dmctl migrate`, without a cluster. See docs/guides/kubernetes.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: raft-dm-migrate
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # The volume holds the migration's state, so that another pod resumes it, and large transactions.
    requests: {storage: 20Gi}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: raft-dm-migrate
spec:
  backoffLimit: 4
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        # On OpenShift, which assigns the user and the groups, delete the next three lines.
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: migrate
          image: localhost/raft-dm:0.5.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # Without --once, the job follows the binlog until you delete it.
          command: [dmctl, migrate, "mysql://dm@source-db/billing", "mysql://dm@target-db", --once]
          envFrom:
            # The secret has the keys DM_SOURCE_PASSWORD and DM_TARGET_PASSWORD.
            - secretRef: {name: raft-dm-migrate}
          env:
            # With this variable, `kubectl exec job/raft-dm-migrate -- dmctl top` reaches the migration.
            - {name: DM_DATA_DIR, value: /var/lib/raft-dm/migration}
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 2Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raft-dm}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: raft-dm-migrate}}
        - {name: tmp, emptyDir: {}}
