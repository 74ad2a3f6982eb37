# deploy/helm/render.sh generates this file from the chart. See docs/guides/kubernetes.md.
# Without TLS, the join token prevents changes, but any client can read tasks and sources. This policy admits only the
# cluster's own pods, and pods of this namespace with the label raft-dm/client=true, such as Prometheus.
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
