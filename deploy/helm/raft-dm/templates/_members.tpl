{{/* The StatefulSet of the masters or the workers, with its service, disruption budget and files. */}}
{{- define "raft-dm.members" -}}
{{- $root := .root }}
{{- $values := get $root.Values .component }}
{{- $name := printf "dm-%s" .component }}
{{- $selector := include "raft-dm.selector" .component }}
{{- $isMaster := eq .component "master" }}
{{- $hasFiles := or $values.config $values.cutoverHook -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ $selector }}
spec:
  clusterIP: None
  # A pod becomes ready only after the leader has reached it by its name.
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    {{- range $port, $number := .ports }}
    - {name: {{ $port }}, port: {{ $number }}}
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $values.replicas }}
  # No pod is ready until the cluster has a leader, so the pods cannot start in order. With this policy, a rollout
  # replaces a healthy pod even while one with a lower number is down. Run `dmctl cluster status --wait` before it.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ $selector }}
      {{- $annotations := deepCopy $values.podAnnotations }}
      {{- if $values.config }}
      {{- $_ := set $annotations "raft-dm/config-checksum" (sha256sum $values.config) }}
      {{- end }}
      {{- with $annotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "raft-dm.podDefaults" (dict "root" $root "values" $values) | nindent 6 }}
      # The graceful shutdown has a timeout of 20 s.
      terminationGracePeriodSeconds: 30
      affinity:
        {{- with $values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ $selector }}
        {{- end }}
      containers:
        - name: {{ $name }}
          image: {{ include "raft-dm.image" $root }}{{ if $values.cutoverHook }}-hooks{{ end }}
          {{- include "raft-dm.containerDefaults" $root | nindent 10 }}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- if $isMaster }}
            # For `kubectl exec service/raft-dm -- dmctl ...`.
            - {name: DM_MASTER_ADDR, value: "127.0.0.1:8261"}
            {{- include "raft-dm.credentialVariables" $root | nindent 12 }}
            {{- end }}
          command:
            - {{ $name }}
            - --name=$(POD)
            {{- include (printf "raft-dm.%sFlags" .component) $root | nindent 12 }}
            - --data-dir=/var/lib/raft-dm/{{ .component }}
            {{- if $root.Values.tls.secret }}
            - --ssl-ca=/etc/raft-dm-tls/ca.crt
            - --ssl-cert=/etc/raft-dm-tls/tls.crt
            - --ssl-key=/etc/raft-dm-tls/tls.key
            - {{ print "--cert-allowed-cn=" $root.Values.tls.commonName | quote }}
            {{- else }}
            - --join-token-path=/etc/raft-dm-token/join.token
            {{- end }}
            {{- if $values.config }}
            - --config=/etc/raft-dm-files/config.toml
            {{- end }}
            {{- range $values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            {{- range $port, $number := .ports }}
            - {name: {{ $port }}, containerPort: {{ $number }}}
            {{- end }}
          {{- $probed := $isMaster | ternary "client" "worker" }}
          {{- $scheme := empty $root.Values.tls.secret | ternary "HTTP" "HTTPS" }}
          # The disruption budget counts the pods that pass this probe. A rollout waits only for the pod that it has replaced.
          readinessProbe:
            httpGet: {path: /readyz, port: {{ $probed }}, scheme: {{ $scheme }}}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /livez, port: {{ $probed }}, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raft-dm}
            - {name: tmp, mountPath: /tmp}
            {{- if $isMaster }}
            - {name: key, mountPath: /etc/raft-dm, readOnly: true}
            {{- end }}
            {{- include "raft-dm.credentialMount" $root | nindent 12 }}
            {{- if $hasFiles }}
            - {name: files, mountPath: /etc/raft-dm-files, readOnly: true}
            {{- end }}
            {{- if $values.passwordSecret }}
            # Kubernetes would not update a mount with a subPath.
            - {name: passwords, mountPath: /etc/raft-dm-passwords, readOnly: true}
            {{- end }}
            {{- range $values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if $isMaster }}
        - name: key
          secret: {secretName: {{ quote $root.Values.keySecret }}, defaultMode: 288} # 0440
        {{- end }}
        {{- include "raft-dm.credentialVolume" $root | nindent 8 }}
        {{- if $hasFiles }}
        - name: files
          configMap: {name: {{ $name }}, defaultMode: 365} # 0555
        {{- end }}
        {{- with $values.passwordSecret }}
        - name: passwords
          secret: {secretName: {{ quote . }}, defaultMode: 288} # 0440
        {{- end }}
        {{- range $values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $values.storage.size }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  {{- if semverCompare ">=1.27.0-0" $root.Capabilities.KubeVersion.Version }}
  # Pods that are not ready must not block the drain of their nodes.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels: {{ $selector }}
{{- if $hasFiles }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  config.toml: {{ toJson $values.config }}
  {{- with $values.cutoverHook }}
  cutover-hook: {{ replace "\r\n" "\n" . | toJson }}
  {{- end }}
{{- end }}
{{- end }}
