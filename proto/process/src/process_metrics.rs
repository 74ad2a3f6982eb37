//! The standard `process_*` metrics. They are available on Linux only.

use std::sync::Arc;

use prometheus::{
    core::{Collector, Desc},
    process_collector::ProcessCollector,
    proto::{Counter, MetricFamily},
};
use rustix::time::{ClockId, clock_gettime};

const CPU_SECONDS: &str = "process_cpu_seconds_total";

/// The library's process collector, with CPU time taken from the process CPU clock. The library counts whole
/// seconds, which is too coarse for the `rate()` of a mostly idle process.
#[derive(Clone, Debug)]
pub(crate) struct ProcessMetrics(Arc<ProcessCollector>);

impl ProcessMetrics {
    pub(crate) fn new() -> Self {
        Self(Arc::new(ProcessCollector::for_self()))
    }
}

impl Collector for ProcessMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.0.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut families = self.0.collect();
        let cpu = families.iter_mut().find(|family| family.name() == CPU_SECONDS);
        if let Some(metric) = cpu.and_then(|family| family.mut_metric().first_mut()) {
            let time = clock_gettime(ClockId::ProcessCPUTime);
            let mut counter = Counter::default();
            counter.set_value(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9);
            metric.set_counter(counter);
        }
        families
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn process_metrics_are_described_and_have_values() {
        let metrics = Metrics::with_process_metrics().unwrap();
        let value = |name: &str, kind: &str| -> f64 {
            assert!(metrics.descriptions().iter().any(|d| d.name == name && d.kind == kind), "{name}");
            let text = String::from_utf8(metrics.encode_text().unwrap()).unwrap();
            text.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().parse().unwrap()
        };
        let gauge = |name| value(name, "gauge");
        assert!(gauge("process_resident_memory_bytes") > 100_000.0 && gauge("process_open_fds") >= 3.0);
        assert!(gauge("process_virtual_memory_bytes") > 100_000.0);
        assert!(gauge("process_max_fds") >= gauge("process_open_fds"));
        assert!(gauge("process_start_time_seconds") > 1.6e9);
        let (before, after) = (value(CPU_SECONDS, "counter"), value(CPU_SECONDS, "counter"));
        assert!(after >= before);
        assert!(after.fract() > 0.0, "CPU time has a resolution below one second");
    }
}
