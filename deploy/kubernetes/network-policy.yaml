# These pods speak without TLS: the join token keeps others from acting, but whoever reaches them can look at tasks and sources.
# So only they reach each other, and pods of this namespace with the label raft-dm/client=true, such as a Prometheus.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: raft-dm
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: raft-dm}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: raft-dm}
    - from:
        - podSelector:
            matchLabels: {raft-dm/client: "true"}
      ports:
        - {port: 8261}
        - {port: 8262}
