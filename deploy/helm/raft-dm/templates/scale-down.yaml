{{/*
Removes the members whose pods an upgrade deletes. Masters leave first, while they can still vote: afterwards, they would
count as failed, and the disruption budget would permit the loss of the quorum. Workers can leave only once they are offline.
Other upgrades have no job, so they work even if the cluster is down.
*/}}
{{- range $component, $hook := dict "master" "pre-upgrade" "worker" "post-upgrade" }}
{{- $values := get $.Values $component }}
{{- $installed := lookup "apps/v1" "StatefulSet" $.Release.Namespace (print "dm-" $component) | dig "spec" "replicas" 0 | int }}
{{- if gt $installed (int $values.replicas) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: dm-{{ $component }}-scale-down
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # The job must not remove a member after Helm has given up, which it does after five minutes.
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels: {{ include "raft-dm.selector" "scale-down" }}
    spec:
      {{- include "raft-dm.podDefaults" (dict "root" $ "values" $values) | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: dmctl
          image: {{ include "raft-dm.image" $ }}
          {{- include "raft-dm.containerDefaults" $ | nindent 10 }}
          env:
            {{- include "raft-dm.credentialVariables" $ | nindent 12 }}
          command:
            - dmctl
            - --master-addr={{ include "raft-dm.masterAddresses" $ }}
            - offline-member
            - --{{ $component }}
            - --if-exists
            {{- range untilStep (int $values.replicas) $installed 1 }}
            - --name=dm-{{ $component }}-{{ . }}
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            {{- include "raft-dm.credentialMount" $ | nindent 12 }}
      volumes:
        {{- include "raft-dm.credentialVolume" $ | nindent 8 }}
{{- end }}
{{- end }}
