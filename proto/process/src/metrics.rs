//! The metrics registry of a process. It also keeps each metric's description for the generated reference.

use prometheus::{Encoder, Registry, Result, TextEncoder, core::Collector};

/// The metrics that a process serves at `/metrics`.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    registry: Registry,
    descriptions: Vec<Description>,
}

/// The metadata of a metric, which is available even before the metric has a sample.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub name: String,
    /// `counter`, `gauge` or `histogram`.
    pub kind: String,
    pub help: String,
    pub labels: Vec<String>,
}

impl Metrics {
    /// Creates a registry that contains the standard `process_*` metrics on Linux.
    pub fn with_process_metrics() -> Result<Self> {
        #[cfg_attr(not(target_os = "linux"), allow(unused_mut))]
        let mut metrics = Self::default();
        #[cfg(target_os = "linux")]
        metrics.add(crate::process_metrics::ProcessMetrics::new())?;
        Ok(metrics)
    }

    /// Registers `metric` and returns it.
    pub fn add<M: Collector + Clone + 'static>(&mut self, metric: M) -> Result<M> {
        self.registry.register(Box::new(metric.clone()))?;

        let kinds = metric.collect().into_iter().map(|family| family.get_field_type());
        for (desc, kind) in metric.desc().into_iter().zip(kinds) {
            self.descriptions.push(Description {
                name: desc.fq_name.clone(),
                kind: format!("{kind:?}").to_lowercase(),
                help: desc.help.clone(),
                labels: desc.variable_labels.clone(),
            });
        }
        Ok(metric)
    }

    /// Returns the descriptions of all metrics in registration order.
    pub fn descriptions(&self) -> &[Description] {
        &self.descriptions
    }

    /// Encodes the current values in the Prometheus text format.
    pub fn encode_text(&self) -> Result<Vec<u8>> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus::{IntCounter, IntGaugeVec, Opts};

    #[test]
    fn a_metric_is_described_before_it_has_a_value() {
        let mut metrics = Metrics::default();
        let lag = IntGaugeVec::new(Opts::new("lag", "Seconds behind."), &["task"]);
        let lag = metrics.add(lag.unwrap()).unwrap();
        metrics.add(IntCounter::new("starts", "Starts.").unwrap()).unwrap();
        let names: Vec<_> =
            metrics.descriptions().iter().map(|d| (d.name.as_str(), d.kind.as_str())).collect();
        assert_eq!(names, [("lag", "gauge"), ("starts", "counter")]);
        assert_eq!(metrics.descriptions()[0].labels, ["task"]);
        assert!(!String::from_utf8(metrics.encode_text().unwrap()).unwrap().contains("lag"));
        lag.with_label_values(&["t"]).set(7);
        assert!(String::from_utf8(metrics.encode_text().unwrap()).unwrap().contains("lag{task=\"t\"} 7"));
    }
}
