//! What the system says of this process, under the names that every Prometheus client uses.

use std::fs;

use prometheus::{Counter, Gauge, Result};

/// The samples; [`Self::observe`] brings them up to date.
#[derive(Clone, Debug)]
pub(crate) struct ProcessMetrics {
    pub(crate) cpu: Counter,
    open_files: Gauge,
    most_files: Gauge,
    virtual_memory: Gauge,
    resident_memory: Gauge,
    started: Gauge,
}

impl ProcessMetrics {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self {
            cpu: Counter::new(
                "process_cpu_seconds_total",
                "Seconds of processor time that the process has used",
            )?,
            open_files: Gauge::new("process_open_fds", "Open files and connections of the process")?,
            most_files: Gauge::new(
                "process_max_fds",
                "Most files and connections that the process may have open",
            )?,
            virtual_memory: Gauge::new(
                "process_virtual_memory_bytes",
                "Address space of the process in bytes",
            )?,
            resident_memory: Gauge::new("process_resident_memory_bytes", "Memory of the process in bytes")?,
            started: Gauge::new(
                "process_start_time_seconds",
                "When the process was started, in seconds since 1970",
            )?,
        })
    }

    /// All but the counter.
    pub(crate) fn gauges(&self) -> [&Gauge; 5] {
        [&self.open_files, &self.most_files, &self.virtual_memory, &self.resident_memory, &self.started]
    }

    /// What can't be read stays as it is: other systems than Linux have no such files.
    pub(crate) fn observe(&self) {
        if let Some(numbers) = fs::read_to_string("/proc/self/stat").ok().and_then(|stat| Numbers::of(&stat))
        {
            self.cpu.inc_by((numbers.cpu_seconds - self.cpu.get()).max(0.0));
            self.virtual_memory.set(numbers.virtual_bytes);
            self.resident_memory.set(numbers.resident_bytes);
            let boot = fs::read_to_string("/proc/stat").ok().and_then(|stat| after(&stat, "btime "));
            if let Some(boot) = boot {
                self.started.set(boot + numbers.started_after_boot);
            }
        }
        if let Ok(files) = fs::read_dir("/proc/self/fd") {
            self.open_files.set(files.count() as f64);
        }
        let most =
            fs::read_to_string("/proc/self/limits").ok().and_then(|text| after(&text, "Max open files "));
        if let Some(most) = most {
            self.most_files.set(most);
        }
    }
}

/// The number that follows `name`.
fn after(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

#[derive(Debug, PartialEq)]
struct Numbers {
    cpu_seconds: f64,
    started_after_boot: f64,
    virtual_bytes: f64,
    resident_bytes: f64,
}

impl Numbers {
    fn of(stat: &str) -> Option<Self> {
        // The name in brackets may have blanks and brackets of its own.
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split_whitespace().collect();
        // The first one left is the third of the manual.
        let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
        let second = rustix::param::clock_ticks_per_second() as f64;
        Some(Self {
            cpu_seconds: (field(14)? + field(15)?) / second,
            started_after_boot: field(22)? / second,
            virtual_bytes: field(23)?,
            resident_bytes: field(24)? * rustix::param::page_size() as f64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_is_seen() {
        let process = ProcessMetrics::new().unwrap();
        process.observe();
        assert!(process.resident_memory.get() > 100_000.0 && process.open_files.get() >= 3.0);
        assert!(process.most_files.get() >= process.open_files.get());
        assert!(process.started.get() > 1.6e9);
        let before = process.cpu.get();
        process.observe();
        assert!(process.cpu.get() >= before);
    }

    #[test]
    fn a_name_with_brackets_moves_no_field() {
        let stat = "7 (a) b) S 1 2 3 4 5 6 7 8 9 10 100 50 0 0 20 0 1 0 300 4096 2 0";
        let numbers = Numbers::of(stat).unwrap();
        let second = rustix::param::clock_ticks_per_second() as f64;
        assert_eq!((numbers.cpu_seconds, numbers.started_after_boot), (150.0 / second, 300.0 / second));
        assert_eq!(numbers.virtual_bytes, 4096.0);
    }
}
