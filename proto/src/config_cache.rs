//! Caches the configurations and the lists of sources that a worker has received, so that later assignments in the
//! session can omit them.
use std::collections::BTreeMap;

use crate::worker::Assignment;

/// The parts of a session's last assignment that the next assignment may omit, by source and task.
#[derive(Debug, Default)]
pub struct SessionConfigCache {
    /// The task is empty for the configuration of the source itself.
    configs: BTreeMap<(String, String), String>,
    task_sources: BTreeMap<(String, String), Vec<String>>,
}

impl SessionConfigCache {
    /// Fills in what `assignment` omits, and replaces the cache with the result. Fails if an omitted configuration
    /// is not cached.
    pub fn fill_omitted(&mut self, assignment: &mut Assignment) -> Result<(), String> {
        self.fill_task_sources(assignment);
        self.fill_configs(assignment)
    }

    fn fill_task_sources(&mut self, assignment: &mut Assignment) {
        let mut previous = std::mem::take(&mut self.task_sources);
        for source in &mut assignment.sources {
            for subtask in &mut source.subtasks {
                let key = (source.source_id.clone(), subtask.task.clone());
                if subtask.task_sources.is_empty() {
                    subtask.task_sources = previous.remove(&key).unwrap_or_default();
                }
                self.task_sources.insert(key, subtask.task_sources.clone());
            }
        }
    }

    fn fill_configs(&mut self, assignment: &mut Assignment) -> Result<(), String> {
        let mut previous = std::mem::take(&mut self.configs);
        let mut complete = |source: &str, task: &str, config: &mut String, as_before: &mut bool| {
            let key = (source.to_owned(), task.to_owned());
            if *as_before {
                *as_before = false;
                let Some(before) = previous.remove(&key) else {
                    return Err(format!(
                        "the leader's assignment omits a configuration that it has not sent before: \
                         source {source}, task {task:?}"
                    ));
                };
                *config = before;
            }
            self.configs.insert(key, config.clone());
            Ok(())
        };

        for source in &mut assignment.sources {
            complete(&source.source_id, "", &mut source.config, &mut source.config_as_before)?;
            for subtask in &mut source.subtasks {
                let config = &mut subtask.config;
                complete(&source.source_id, &subtask.task, config, &mut subtask.config_as_before)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::{BoundSource, Subtask};

    fn assignment(source: &str, task: &str) -> Assignment {
        let is_omitted = |config: &str| config == "-";
        let text = |config: &str| if is_omitted(config) { String::new() } else { config.to_owned() };
        let subtask = Subtask {
            task: "t".into(),
            config: text(task),
            config_as_before: is_omitted(task),
            ..Subtask::default()
        };
        let source = BoundSource {
            source_id: "s".into(),
            config: text(source),
            config_as_before: is_omitted(source),
            subtasks: vec![subtask],
            ..BoundSource::default()
        };
        Assignment { sources: vec![source], ..Assignment::default() }
    }

    #[test]
    fn omitted_configurations_come_from_the_last_assignment() {
        let mut kept = SessionConfigCache::default();
        for (sent, expected) in [
            (("a", "x"), ("a", "x")),
            (("-", "y"), ("a", "y")),
            (("-", "-"), ("a", "y")),
            (("b", "-"), ("b", "y")),
        ] {
            let mut sent = assignment(sent.0, sent.1);
            kept.fill_omitted(&mut sent).unwrap();
            assert_eq!(sent, assignment(expected.0, expected.1));
        }
        // The source is removed and assigned again.
        kept.fill_omitted(&mut Assignment::default()).unwrap();
        let error = kept.fill_omitted(&mut assignment("b", "-")).unwrap_err();
        assert!(error.ends_with("source s, task \"t\""), "{error}");
    }
}
