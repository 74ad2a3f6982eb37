//! `metrics.md`: what both programs add to their metrics.

use dm_net::Security;
use dm_process::metrics::Description;

use crate::page::{About, code, compare, table};

const HEAD: &str = "# Metrics

Masters and workers serve their metrics in the text form of Prometheus: `/metrics` at `master-addr` and `worker-addr`. Many have the names that
they have in DM. Alert rules and dashboards: [Prometheus and Grafana](../monitoring.md).

Labels: `task`, `source_id` and `worker` are names. A histogram has the series `_bucket`, `_sum` and `_count`.
";

#[test]
fn metrics() {
    let master = dm_master::metrics::Metrics::new(Security::default()).unwrap();
    let worker = dm_worker::metrics::Metrics::new("worker", Security::default()).unwrap();
    let text = format!(
        "{HEAD}\n## dm-master\n\n{}\n## dm-worker\n\n{}",
        rows(master.described()),
        rows(worker.described())
    );
    compare("metrics.md", &text);
}

fn rows(metrics: &[Description]) -> String {
    let mut metrics: Vec<&Description> = metrics.iter().collect();
    metrics.sort_by_key(|metric| &metric.name);
    let rows = metrics.into_iter().map(|metric| {
        let labels: Vec<String> = metric.labels.iter().map(|label| code(label)).collect();
        vec![code(&metric.name), metric.kind.clone(), labels.join(", "), About::new(&metric.help).meaning]
    });
    table(&["Name", "Type", "Labels", "Meaning"], rows)
}
