# See docs/guides/kubernetes.md. The objects have fixed names, so a namespace holds one cluster.
image:
  repository: localhost/raft-dm
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The secret with the file secret.key, which encrypts the stored passwords.
keySecret: raft-dm-key
# The secret with the file join.token. It is not used with TLS.
tokenSecret: raft-dm-token

tls:
  # A secret with ca.crt, tls.crt and tls.key enables TLS. The certificate must be valid for servers and for clients.
  secret: ""
  # The common name of that certificate.
  commonName: dm

# Replaces the pods' security context. By default, they run as user and group 65532, with that fsGroup and the runtime's
# seccomp profile. Any user works if fsGroup is set. OpenShift assigns both itself, and needs {runAsNonRoot: true}.
podSecurityContext: {}
# Replaces the containers' security context. By default, they have a read-only root, and no capabilities or privileges.
containerSecurityContext: {}

master:
  replicas: 3
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  # Kubernetes rejects a change of these values after the installation.
  storage:
    size: 1Gi
    className: ""
  # Further keys of dm-master.toml, such as [roles].
  config: ""
  extraArgs: []
  extraVolumes: []
  extraVolumeMounts: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # By default, the pods prefer different nodes.
  affinity: {}

worker:
  # With at least two workers, sources can fail over.
  replicas: 2
  # Large transactions spill to the volume. Relay logs and dump files need additional space.
  spoolLimitMb: 16384
  # The text of a cutover hook. Workers with a hook use the image TAG-hooks, which has a shell.
  cutoverHook: ""
  # A secret with database passwords, which is mounted at /etc/raft-dm-passwords. Name its files in the [credentials]
  # of `config`. See docs/reference/credentials.md.
  passwordSecret: ""
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 2Gi}
  # Kubernetes rejects a change of these values after the installation.
  storage:
    size: 20Gi
    className: ""
  # Further keys of dm-worker.toml, such as [roles].
  config: ""
  extraArgs: []
  extraVolumes: []
  extraVolumeMounts: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # By default, the pods prefer different nodes.
  affinity: {}

networkPolicy:
  enabled: true
  # Further peers that may reach the client ports, such as the namespace of Prometheus.
  clients: []

# This needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 15s
  # With TLS: a secret with ca.crt, tls.crt and tls.key of a viewer, and a DNS name in the members' certificate.
  tlsSecret: ""
  serverName: raft-dm
