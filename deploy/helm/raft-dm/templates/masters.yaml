{{- if lt (int .Values.master.replicas) 1 }}
{{- fail "master.replicas must be at least 1. To stop the masters, run: kubectl scale statefulset dm-master --replicas 0" }}
{{- end }}

{{- define "raft-dm.masterFlags" -}}
- --master-addr=[::]:8261
- --advertise-addr=$(POD).dm-master:8261
- --peer-urls=http://[::]:8291
- --advertise-peer-urls=http://$(POD).dm-master:8291
- --initial-cluster={{ include "raft-dm.founders" (dict "root" . "format" "POD=http://POD.dm-master:8291") }}
- --wait-for-name
- --secret-key-path=/etc/raft-dm/secret.key
{{- end }}

{{- include "raft-dm.members" (dict "root" . "component" "master" "ports" (dict "client" 8261 "peer" 8291)) }}
---
# This service routes dmctl and the web page to any master that is in contact with a leader.
apiVersion: v1
kind: Service
metadata:
  name: raft-dm
spec:
  selector: {{ include "raft-dm.selector" "master" }}
  ports:
    - {name: client, port: 8261}
