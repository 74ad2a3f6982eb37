//! Creates the source and the task, or resumes those of an earlier run.

use super::migration::{Migration, require_success};
use super::plan::to_request;
use crate::client::CallOptions;
use crate::failure::Failure;
use crate::private_cluster::DataDir;
use crate::terminal::Tone;
use dm_proto::config::{MIGRATE_BLOCK, effective_config, parse_yaml_tree, with_tls_files, with_values};
use dm_proto::error::{Code, shell_word};
use dm_proto::error_text::has_code;
use dm_proto::pb::{
    CfgType, OperateSourceRequest, SourceOp, StartTaskRequest, SubtaskState, TaskOp, UpdateTaskRequest,
};
use serde_json::Value;

/// The settings that cannot change without a new copy, as JSON pointers with their descriptions.
const FIXED_SETTINGS: [(&str, &str); 5] = [
    ("/mysql-instances/0/source-id", "another source"),
    ("/mysql-instances/1", "several sources"),
    ("/routes", "other database names"),
    ("/mysql-instances/0/meta", "another setting of --from-position or --from-gtid"),
    ("/task-mode", "another setting of --copy-only"),
];
const CONNECTION_KEYS: [&str; 8] =
    ["host", "port", "user", "password", "credential", "security", "enable-cleartext-plugin", "compress"];

impl Migration {
    /// Fails unless the `stored` task is an earlier run of this migration.
    pub(super) fn check_same_migration(&self, stored: &str) -> Result<(), Failure> {
        let stored = parse_tree(stored)?;
        let wanted = self.plan.task_file();
        let Some((_, difference)) =
            FIXED_SETTINGS.iter().find(|(at, _)| stored.pointer(at) != wanted.pointer(at))
        else {
            return Ok(());
        };

        let task = &self.plan.task;
        let advice = format!("For a separate migration, choose another --name. {}", self.start_over_advice());
        let error = Code::MigrateArguments.error(format!("task {task} already exists with {difference}"));
        Err(error.with_workaround(advice).into())
    }

    pub(super) fn start_over_advice(&self) -> String {
        let reset = if self.plan.backup_position().is_some() {
            "restore the backup again"
        } else {
            "empty the target tables"
        };
        self.start_over_after(reset)
    }

    /// Returns the steps of a new start, of which `reset` is the first.
    pub(super) fn start_over_after(&self, reset: &str) -> String {
        let remove = match &self.data_dir {
            Some(directory) => {
                format!("delete the data directory {}", shell_word(&directory.to_string_lossy()))
            }
            None => format!("run `dmctl stop-task {}`", self.plan.task),
        };
        format!("To start over, {reset}, {remove} and add --overwrite.")
    }

    /// Creates the source and starts the task. The task resumes if the target has its checkpoint.
    pub(super) async fn start(&mut self) -> Result<(), Failure> {
        self.store_source().await?;
        let task = to_request(&self.plan.task_file())?;
        self.send_start(StartTaskRequest {
            task,
            remove_meta: self.plan.args.overwrite,
            ..Default::default()
        })
        .await
    }

    /// Applies changed flags and passwords to the `stored` task, and makes it run.
    pub(super) async fn resume(&mut self, stored: &str, visible: &[String]) -> Result<(), Failure> {
        let has_stored_logins = Box::pin(self.store_probed_logins(stored)).await?;
        // The task file has the paths of the new TLS files now.
        let current = self.stored_file(CfgType::TaskType, self.plan.task.clone()).await?;
        let stored = current.as_deref().unwrap_or(stored);

        let file = self.updated_task_file(stored)?;
        let has_changed = parse_tree(&effective_config(&file)?)? != parse_tree(&effective_config(stored)?)?;
        let lacks_binlog = !self.plan.source_facts.row_binlog && !self.plan.args.copy_only;
        if has_changed || lacks_binlog {
            self.check(visible, false).await?;
        }

        self.store_source().await?;
        let status = self.wait_for_first_report().await?;
        // Earlier masters neither compare nor return a password, so only a rejected login shows that it is outdated.
        let needs_update = has_changed || (!has_stored_logins && status.has_error(Code::DatabaseOpen));
        if needs_update {
            self.update_task(file, status.subtask.state()).await?;
        }
        if needs_update || !status.is_working() {
            self.send_start(StartTaskRequest { stored: self.plan.task.clone(), ..Default::default() })
                .await?;
        }

        let changes = if has_changed { ", with the changed options" } else { "" };
        self.console.entry(Tone::Good, "Resumed", &format!("task {}{changes}", self.plan.task));
        Ok(())
    }

    /// Returns the stored file with the settings that the flags determine. Other edits of the task are kept.
    fn updated_task_file(&self, stored: &str) -> Result<String, Failure> {
        let wanted = self.plan.task_file();
        let limits =
            wanted["loaders"][MIGRATE_BLOCK].as_object().into_iter().flat_map(|limits| limits.keys());
        let mut paths =
            vec![vec!["objects"], vec!["exclude-objects"], vec!["block-allow-list"], vec!["transform"]];
        paths.extend(CONNECTION_KEYS.map(|key| vec!["target-database", key]));
        paths.extend(limits.map(|key| vec!["loaders", MIGRATE_BLOCK, key]));
        paths.push(vec!["loaders", MIGRATE_BLOCK, "no-target-binlog"]);

        // These settings keep their stored values unless a flag sets them.
        for key in ["ignore-checking-items", "definers"] {
            if wanted.get(key).is_some() {
                paths.push(vec![key]);
            }
        }
        if wanted.get("transform").is_some() {
            paths.push(vec!["online-ddl"]);
        }
        let args = &self.plan.args;
        if args.no_auto_repair || args.large.auto_repair {
            paths.push(vec!["diff", "auto-repair"]);
        }
        if args.background_diff.is_some() {
            paths.push(vec!["diff", "background"]);
        }
        if args.large.threads.is_some() {
            let blocks = ["mydumper", "mydumper-config-name", "syncer", "syncer-config-name"];
            paths.extend(blocks.map(|key| vec!["mysql-instances", "0", key]));
            paths.extend([vec!["mydumpers"], vec!["syncers"], vec!["diff", "connections"]]);
        }
        copy_settings(stored, &wanted, &paths)
    }

    async fn update_task(&mut self, task: String, state: SubtaskState) -> Result<(), Failure> {
        if state != SubtaskState::NotStarted {
            let paused = self.context.operate_task(TaskOp::Pause, self.plan.task.clone(), Vec::new()).await?;
            require_success(paused.result, &paused.msg, &[])?;
        }

        let request = UpdateTaskRequest { task, sources: Vec::new() };
        let options = CallOptions::default();
        let response =
            self.context.masters.call(request, options, async |mut c, r| c.update_task(r).await).await?;
        self.explain_failed_check(response.result, [&response.msg, &response.check_result]).await?;
        require_success(response.result, &response.msg, &response.sources)
    }

    async fn store_source(&mut self) -> Result<(), Failure> {
        if let Some(directory) = &self.data_dir {
            DataDir::new(directory)?.claim(self.plan.identity())?;
        }

        let wanted = self.plan.source_file();
        let (op, file) = match self.stored_file(CfgType::SourceType, self.plan.source_id()).await? {
            // The masters return files with their defaults. Storing that form makes an unchanged update a no-op.
            None => (SourceOp::StartSource, effective_config(&to_request(&wanted)?)?),
            Some(stored) => (SourceOp::UpdateSource, stored),
        };
        let mut paths = Vec::from(CONNECTION_KEYS.map(|key| vec!["from", key]));
        paths.push(vec!["require-binlog"]);
        let config = vec![copy_settings(&file, &wanted, &paths)?];

        let request = OperateSourceRequest { op: op.into(), config, ..Default::default() };
        let options = self.options();
        let response =
            self.context.masters.call(request, options, async |mut c, r| c.operate_source(r).await).await?;
        require_success(response.result, &response.msg, &response.sources)
    }

    async fn send_start(&mut self, request: StartTaskRequest) -> Result<(), Failure> {
        let options = CallOptions::default();
        let response =
            self.context.masters.call(request, options, async |mut c, r| c.start_task(r).await).await?;

        for notice in response.sources.iter().filter(|source| source.result && !source.msg.is_empty()) {
            self.console.entry(Tone::Strong, "Task", &notice.msg);
        }
        self.explain_failed_check(response.result, [&response.msg, &response.check_result]).await?;
        // The results of the sources are not checked, because an error of the started task is reported as a finding,
        // together with its remedies.
        require_success(response.result, &response.msg, &[])
    }

    /// Fails if the masters' own pre-check has failed. Their report is DM's JSON, so the check runs again for a
    /// readable one.
    async fn explain_failed_check(
        &mut self,
        has_succeeded: bool,
        texts: [&String; 2],
    ) -> Result<(), Failure> {
        if has_succeeded || !texts.iter().any(|text| has_code(text, Code::CheckFailed)) {
            return Ok(());
        }

        self.check(&self.plan.source.databases.clone(), false).await?;
        let error = Code::MigrationStopped
            .error(format!("the check of task {} has failed once, and passes now", self.plan.task));
        Err(error.with_workaround("Run the same command again.").into())
    }
}

/// Returns `file` with the values that `wanted` has at `paths`.
fn copy_settings(file: &str, wanted: &Value, paths: &[Vec<&str>]) -> Result<String, Failure> {
    let change = |path: &Vec<&str>| {
        (path.iter().map(ToString::to_string).collect(), value_at(wanted, path).map(Value::to_string))
    };
    let changed = with_values(file, paths.iter().map(change))?;
    Ok(with_tls_files(&changed)?)
}

/// Follows a path of object keys and array indexes.
fn value_at<'a>(mut value: &'a Value, path: &[&str]) -> Option<&'a Value> {
    for key in path {
        value = value.get(key).or_else(|| value.get(key.parse::<usize>().ok()?))?;
    }
    Some(value)
}

pub(super) fn parse_tree(file: &str) -> Result<Value, Failure> {
    serde_json::to_value(parse_yaml_tree(file)?).map_err(Failure::message)
}
