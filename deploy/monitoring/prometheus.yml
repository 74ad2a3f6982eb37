# Prometheus for one raft-dm cluster. Enter your addresses. Keep the job names, which rules and dashboards use.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # `master-addr` of every master.
  - job_name: dm_master
    static_configs:
      - targets: ["10.0.0.1:8261", "10.0.0.2:8261", "10.0.0.3:8261"]
        labels: {cluster: main}
    # With TLS:
    # scheme: https
    # tls_config: {ca_file: ca.pem, cert_file: prometheus.pem, key_file: prometheus.key}

  # `worker-addr` of every worker.
  - job_name: dm_worker
    static_configs:
      - targets: ["10.0.0.4:8262", "10.0.0.5:8262"]
        labels: {cluster: main}
    # With TLS:
    # scheme: https
    # tls_config: {ca_file: ca.pem, cert_file: prometheus.pem, key_file: prometheus.key}
