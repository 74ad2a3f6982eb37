//! Generates `metrics.md` from the metrics that the master and the worker register.

use dm_net::Security;
use dm_process::metrics::Description;

use super::page::{HelpText, assert_page_up_to_date, inline_code, markdown_table};

const HEAD: &str = "# Metrics

Masters and workers serve metrics in the Prometheus text format at `/metrics` on `master-addr` and `worker-addr`. Many metrics have the same
name as in DM. For alert rules and dashboards, see [Prometheus and Grafana](monitoring.md).

The labels `task`, `source_id` and `worker` hold the name of the task, source and worker. A histogram has the series `_bucket`, `_sum` and `_count`.
";

#[test]
fn metrics_page_is_up_to_date() {
    let master = dm_master::metrics::Metrics::new(Security::default()).unwrap();
    let worker = dm_worker_core::metrics::Metrics::new("worker", Security::default()).unwrap();
    let text = format!(
        "{HEAD}\n## dm-master\n\n{}\n## dm-worker\n\n{}",
        metrics_table(master.described()),
        metrics_table(worker.descriptions())
    );
    assert_page_up_to_date("metrics.md", &text);
}

fn metrics_table(metrics: &[Description]) -> String {
    let mut metrics: Vec<&Description> = metrics.iter().collect();
    metrics.sort_by_key(|metric| &metric.name);
    let rows = metrics.into_iter().map(|metric| {
        let labels: Vec<String> = metric.labels.iter().map(|label| inline_code(label)).collect();
        vec![
            inline_code(&metric.name),
            metric.kind.clone(),
            labels.join(", "),
            HelpText::new(&metric.help).meaning,
        ]
    });
    markdown_table(&["Name", "Type", "Labels", "Description"], rows)
}
