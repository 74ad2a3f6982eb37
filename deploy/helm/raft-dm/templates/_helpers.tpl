{{/* The selector of a component. It is immutable, so it must stay as release 0.3.0 has created it. */}}
{{- define "raft-dm.selector" -}}
{app.kubernetes.io/name: raft-dm, app.kubernetes.io/component: {{ . }}}
{{- end }}

{{- define "raft-dm.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/*
The first masters, each in the given format, separated by commas. The list has at most three, so that scaling between
three and more masters restarts no pod.
*/}}
{{- define "raft-dm.founders" -}}
{{- range $index := until (int (min 3 .root.Values.master.replicas)) -}}
{{ if $index }},{{ end }}{{ replace "POD" (printf "dm-master-%d" $index) $.format }}
{{- end }}
{{- end }}

{{- define "raft-dm.masterAddresses" -}}
{{ include "raft-dm.founders" (dict "root" . "format" "POD.dm-master:8261") }}
{{- end }}

{{- define "raft-dm.podDefaults" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
securityContext:
  {{- /* The defaults are not in values.yaml, which an upgrade with --reuse-values ignores. */}}
  {{- with .root.Values.podSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
  {{- end }}
{{- with .values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "raft-dm.containerDefaults" -}}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  {{- with .Values.containerSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  {{- end }}
{{- end }}

{{- define "raft-dm.credentialVariables" -}}
{{- if .Values.tls.secret -}}
- {name: DM_SSL_CA, value: /etc/raft-dm-tls/ca.crt}
- {name: DM_SSL_CERT, value: /etc/raft-dm-tls/tls.crt}
- {name: DM_SSL_KEY, value: /etc/raft-dm-tls/tls.key}
{{- else -}}
- {name: DM_JOIN_TOKEN_PATH, value: /etc/raft-dm-token/join.token}
{{- end }}
{{- end }}

{{- define "raft-dm.credentialMount" -}}
{{- $name := empty .Values.tls.secret | ternary "token" "tls" -}}
- {name: {{ $name }}, mountPath: /etc/raft-dm-{{ $name }}, readOnly: true}
{{- end }}

{{- define "raft-dm.credentialVolume" -}}
- name: {{ empty .Values.tls.secret | ternary "token" "tls" }}
  secret: {secretName: {{ .Values.tls.secret | default .Values.tokenSecret | quote }}, defaultMode: 288} # 0440
{{- end }}
