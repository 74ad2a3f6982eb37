{{- define "raft-dm.workerFlags" -}}
- --worker-addr=[::]:8262
- --advertise-addr=$(POD).dm-worker:8262
- --join={{ include "raft-dm.masterAddresses" . }}
- --spool-limit-mb={{ int .Values.worker.spoolLimitMb }}
{{- if .Values.worker.cutoverHook }}
- --cutover-hook=/etc/raft-dm-files/cutover-hook
{{- end }}
{{- end }}

{{- include "raft-dm.members" (dict "root" . "component" "worker" "ports" (dict "worker" 8262)) }}
