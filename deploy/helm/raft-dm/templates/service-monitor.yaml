{{- $monitor := .Values.serviceMonitor }}
{{- if $monitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: raft-dm
  labels: {{ toJson $monitor.labels }}
spec:
  # The service raft-dm lacks this label, so each master is scraped once.
  selector:
    matchLabels: {app.kubernetes.io/name: raft-dm}
  endpoints:
    {{- range $port, $job := dict "client" "dm_master" "worker" "dm_worker" }}
    - port: {{ $port }}
      interval: {{ $monitor.interval }}
      # The alert rules and the dashboards use these labels. Unlike its address, a pod's name survives a restart.
      relabelings:
        - {targetLabel: job, replacement: {{ $job }}}
        - {targetLabel: cluster, replacement: {{ quote $.Release.Namespace }}}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        # Rules that combine the members ignore only `instance`.
        - {action: labeldrop, regex: pod|container|service|endpoint}
      {{- if $.Values.tls.secret }}
      {{- $secret := required "With TLS, set serviceMonitor.tlsSecret to the certificate of a viewer." $monitor.tlsSecret | quote }}
      scheme: https
      tlsConfig:
        serverName: {{ quote $monitor.serverName }}
        ca:
          secret: {name: {{ $secret }}, key: ca.crt}
        cert:
          secret: {name: {{ $secret }}, key: tls.crt}
        keySecret: {name: {{ $secret }}, key: tls.key}
      {{- end }}
    {{- end }}
{{- end }}
