//! `stages.json` of an export: which subtasks exist, and which subtasks and relay logs must not run.

use crate::failure::Failure;
use crate::files::{is_absent, read_file};
use dm_proto::config::TaskConfig;
use dm_proto::pb::{DesiredStage, Stage, StartTaskRequest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

pub(super) const STAGES_FILE: &str = "stages.json";

/// The content of the file. Exports of DM and of earlier versions lack it, and all their tasks are started.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stages {
    /// The stage of each subtask, by task and source.
    tasks: BTreeMap<String, BTreeMap<String, ExportedStage>>,
    pub paused_relays: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum ExportedStage {
    Running = Stage::Running as isize,
    Paused = Stage::Paused as isize,
    Stopped = Stage::Stopped as isize,
}

impl Stages {
    pub(super) fn new(subtasks: &[DesiredStage], paused_relays: Vec<String>) -> Self {
        let mut stages = Self { paused_relays, ..Self::default() };
        for subtask in subtasks {
            let stage = match subtask.stage() {
                Stage::Running => ExportedStage::Running,
                Stage::Paused => ExportedStage::Paused,
                _ => ExportedStage::Stopped,
            };
            stages.tasks.entry(subtask.task.clone()).or_default().insert(subtask.source.clone(), stage);
        }
        stages
    }

    /// Reads the file in the export directory `dir`, if it exists.
    pub(super) fn read(dir: &Path) -> Result<Self, Failure> {
        let file = dir.join(STAGES_FILE);
        if is_absent(&file) {
            return Ok(Self::default());
        }
        serde_json::from_str(&read_file(&file.display().to_string())?)
            .map_err(|error| Failure::message(format!("cannot parse {}: {error}", file.display())))
    }

    /// Returns the request that creates the task of a file with its exported stages. A paused subtask never runs, not
    /// even briefly.
    pub(super) fn start_request(&self, file: String) -> StartTaskRequest {
        // The masters report an invalid file.
        let name = TaskConfig::check_yaml(&file).ok().flatten();
        let mut request = StartTaskRequest { task: file, ..Default::default() };
        let Some(subtasks) = name.and_then(|name| self.tasks.get(&name)) else { return request };

        request.sources = subtasks.keys().cloned().collect();
        if subtasks.values().any(|stage| *stage != ExportedStage::Running) {
            request.stopped = true;
            request.stages = subtasks.iter().map(|(source, stage)| (source.clone(), *stage as i32)).collect();
        }
        request
    }
}
