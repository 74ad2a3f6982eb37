//! The metrics of one process. What each of them means is kept beside it, for the reference page.

use prometheus::{Encoder, Registry, Result, TextEncoder, core::Collector};

/// Everything that `/metrics` of a process shows.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    registry: Registry,
    described: Vec<Description>,
}

/// What is known of a metric before it has a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub name: String,
    /// `counter`, `gauge` or `histogram`.
    pub kind: String,
    pub help: String,
    pub labels: Vec<String>,
}

impl Metrics {
    /// With what the system says of this process.
    pub fn of_process() -> Result<Self> {
        #[cfg_attr(not(target_os = "linux"), allow(unused_mut))]
        let mut metrics = Self::default();
        #[cfg(target_os = "linux")]
        metrics.add(crate::process_metrics::ProcessMetrics::new())?;
        Ok(metrics)
    }

    /// Shows `metric` from here on, and gives it back.
    pub fn add<M: Collector + Clone + 'static>(&mut self, metric: M) -> Result<M> {
        self.registry.register(Box::new(metric.clone()))?;
        let kinds = metric.collect().into_iter().map(|family| family.get_field_type());
        for (desc, kind) in metric.desc().into_iter().zip(kinds) {
            self.described.push(Description {
                name: desc.fq_name.clone(),
                kind: format!("{kind:?}").to_lowercase(),
                help: desc.help.clone(),
                labels: desc.variable_labels.clone(),
            });
        }
        Ok(metric)
    }

    /// All metrics, in the order in which they were added.
    pub fn described(&self) -> &[Description] {
        &self.described
    }

    /// The text form for Prometheus.
    pub fn text(&self) -> Result<Vec<u8>> {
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
        let names: Vec<_> = metrics.described().iter().map(|d| (d.name.as_str(), d.kind.as_str())).collect();
        assert_eq!(names, [("lag", "gauge"), ("starts", "counter")]);
        assert_eq!(metrics.described()[0].labels, ["task"]);
        assert!(!String::from_utf8(metrics.text().unwrap()).unwrap().contains("lag"));
        lag.with_label_values(&["t"]).set(7);
        assert!(String::from_utf8(metrics.text().unwrap()).unwrap().contains("lag{task=\"t\"} 7"));
    }
}
