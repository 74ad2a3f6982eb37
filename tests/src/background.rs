//! Controls and observes the background verification of workers with test switches.

/// The variable that sets every rest of the background verification, in milliseconds. An empty value keeps the real times.
pub const BACKGROUND_REST: &str = "RAFT_DM_REST_MS";

/// The passes and alarms that the background verification has logged. Unlike the status, the log keeps an alarm that a later pass has cleared.
#[derive(Debug, Default)]
pub struct BackgroundLog {
    pub passes: usize,
    /// The lines that report a different table.
    pub alarms: Vec<String>,
}

impl BackgroundLog {
    /// Adds the events in a part of a worker's log.
    pub fn read(&mut self, log: &str) {
        self.passes += log.matches("a pass of the background verification has ended").count();
        let alarms =
            log.lines().filter(|line| line.contains("the background verification has found differences"));
        self.alarms.extend(alarms.map(str::to_owned));
    }
}
