//! `config export` and `config import`: saves and restores all sources and tasks as files.

use super::stages::{STAGES_FILE, Stages};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::{is_absent, read_config, read_file};
use dm_proto::error::Code;
use dm_proto::error_text::has_code;
use dm_proto::pb::{
    CommonWorkerResponse, OperateRelayRequest, OperateSourceRequest, OperateWorkerRelayRequest, RelayOp,
    RelayOpV2, SourceOp,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

const SOURCES_DIR: &str = "sources";
const TASKS_DIR: &str = "tasks";
/// The file in DM's exports that lists the workers with relay logs for each source.
const RELAY_WORKERS_FILE: &str = "relay_workers.json";
/// The file with the format version of the export. If it is missing, as in DM's exports, the version is 1.
const FORMAT_FILE: &str = "format.json";
const FORMAT_VERSION: u64 = 1;

const PASSWORD_PLACEHOLDER: &str = "******";

/// Writes the configuration of every source and task below `dir`, and returns the messages to print.
/// Overwrites an earlier export, and renames its obsolete files to `*.yaml.old`. `with_passwords` allows
/// plaintext passwords if the masters have no secret key.
pub(super) async fn export_configs(
    context: &mut Context,
    dir: &Path,
    with_passwords: bool,
) -> Result<String, Failure> {
    check_export_format(dir)?;

    let options = CallOptions { with_passwords, ..CallOptions::default() };
    let sources = context.masters.call((), options, async |mut c, r| c.list_source_configs(r).await).await?;
    if !sources.result {
        return Err(Failure::message(sources.msg));
    }
    let tasks = context.masters.call((), options, async |mut c, r| c.list_task_configs(r).await).await?;
    if !tasks.result {
        return Err(Failure::message(tasks.msg));
    }

    // Files are written only after both calls have succeeded.
    let mut messages = write_config_files(&dir.join(SOURCES_DIR), &sources.source_configs)?;
    messages.extend(write_config_files(&dir.join(TASKS_DIR), &tasks.task_configs)?);
    let stages = Stages::new(&tasks.stages, sources.paused_relays.clone());
    let stages = serde_json::to_string_pretty(&stages).map_err(Failure::message)?;
    for (name, json) in [(STAGES_FILE, stages), (FORMAT_FILE, format!("{{\"format\": {FORMAT_VERSION}}}"))] {
        let file = dir.join(name);
        write_private_file(&file, &(json + "\n"))
            .map_err(|error| Failure::message(format!("cannot write {}: {error}", file.display())))?;
    }

    let files = sources.source_configs.values().chain(tasks.task_configs.values());
    let hidden = files.filter(|text| text.contains(PASSWORD_PLACEHOLDER)).count();
    if hidden > 0 {
        messages.push(format!(
            "[warn] {hidden} files have {PASSWORD_PLACEHOLDER} instead of passwords and cannot be imported, because the \
             masters have no `secret-key-path`. Run `config export --with-passwords` to write the \
             passwords in plaintext"
        ));
    }
    messages.push(format!("export configs to directory `{}` succeed", dir.display()));
    Ok(messages.join("\n"))
}

/// Rejects an export in a newer format, which this release would import or overwrite only in part.
fn check_export_format(dir: &Path) -> Result<(), Failure> {
    let file = dir.join(FORMAT_FILE);
    if is_absent(&file) {
        return Ok(());
    }
    let text = read_file(&file.display().to_string())?;
    let json = serde_json::from_str::<serde_json::Value>(&text).ok();
    match json.and_then(|json| json["format"].as_u64()) {
        Some(..=FORMAT_VERSION) => Ok(()),
        Some(format) => Err(Failure::message(format!(
            "the export in `{}` has format {format}, but this dmctl supports formats up to {FORMAT_VERSION}; it \
             was written by a later version: run that one",
            dir.display()
        ))),
        None => Err(Failure::message(format!(
            "{} contains no format version: remove the file, or specify the directory of an export with \
             --path",
            file.display()
        ))),
    }
}

/// Returns the file name for a source or task, with `%` and `/` percent-encoded.
fn config_file_name(name: &str) -> String {
    format!("{}.yaml", name.replace('%', "%25").replace('/', "%2F"))
}

/// Writes one file per configuration into `dir`, and renames all other YAML files to `*.yaml.old`. Returns a
/// message for each renamed file.
fn write_config_files(dir: &Path, files: &BTreeMap<String, String>) -> Result<Vec<String>, Failure> {
    let failed = |path: &Path, error| Failure::message(format!("cannot write {}: {error}", path.display()));
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|e| failed(dir, e))?;
    let mut written = BTreeSet::new();
    for (name, text) in files {
        let path = dir.join(config_file_name(name));
        write_private_file(&path, text).map_err(|e| failed(&path, e))?;
        written.insert(path);
    }

    // An earlier export may contain a task that has since been removed, and an import must not start it
    // again.
    let mut messages = Vec::new();
    for path in list_yaml_files(dir)?.into_iter().filter(|path| !written.contains(path)) {
        let renamed = path.with_extension("yaml.old");
        std::fs::rename(&path, &renamed).map_err(|e| failed(&path, e))?;
        messages.push(format!(
            "{} is not in the cluster: renamed the file to {}",
            path.display(),
            renamed.display()
        ));
    }
    Ok(messages)
}

/// Creates or overwrites a file with mode 0600, because configurations can contain passwords.
pub(super) fn write_private_file(file: &Path, text: &str) -> std::io::Result<()> {
    let mut open = std::fs::OpenOptions::new();
    let mut opened = open.write(true).create(true).truncate(true).mode(0o600).open(file)?;
    // The mode above applies only to a new file.
    if let Err(error) = opened.set_permissions(std::fs::Permissions::from_mode(0o600)) {
        eprintln!("[warn] cannot restrict access to `{}`: {error}", file.display());
    }
    opened.write_all(text.as_bytes())
}

/// Creates the sources of an export, its tasks in their exported stages, and the relay logs that a DM export lists.
/// Skips existing sources and tasks. Continues after a failed request, and returns an error at the end.
pub(super) async fn import_configs(context: &mut Context, dir: &Path) -> Result<String, Failure> {
    check_export_format(dir)?;
    let sources = read_config_files(&dir.join(SOURCES_DIR))?;
    let tasks = read_config_files(&dir.join(TASKS_DIR))?;
    if sources.is_empty() && tasks.is_empty() {
        let message = format!(
            "nothing to import: `{}` has no files in `{SOURCES_DIR}` or `{TASKS_DIR}`; specify the directory of \
             an export with --path",
            dir.display()
        );
        return Err(Failure::message(message));
    }
    let stages = Stages::read(dir)?;

    let steps = sources.len() + tasks.len();
    let mut import =
        Import { context, stages, steps, steps_done: 0, messages: Vec::new(), has_failed: false };
    let relays_to_pause = import.create_sources(sources).await;
    if !relays_to_pause.is_empty() {
        import.pause_relays(relays_to_pause, &dir.join(STAGES_FILE)).await;
    }
    import.start_tasks(tasks).await;
    import.start_relays(read_relay_sources(&dir.join(RELAY_WORKERS_FILE))?).await;

    let Import { mut messages, has_failed, .. } = import;
    if has_failed {
        return Err(Failure::message(format!("some files could not be imported\n{}", messages.join("\n"))));
    }
    messages.push(format!("import configs from directory `{}` succeed", dir.display()));
    Ok(messages.join("\n"))
}

/// A running `config import`.
struct Import<'a> {
    context: &'a mut Context,
    stages: Stages,
    /// The number of source and task files.
    steps: usize,
    steps_done: usize,
    /// One line for each request.
    messages: Vec<String>,
    has_failed: bool,
}

impl Import<'_> {
    /// Returns the created sources whose relay logs were paused at the export.
    async fn create_sources(&mut self, files: Vec<(PathBuf, String)>) -> Vec<String> {
        let mut relays_to_pause = Vec::new();
        for (file, text) in files {
            self.begin_step("creating source", &file);
            let request = OperateSourceRequest {
                op: SourceOp::StartSource.into(),
                config: vec![text],
                ..Default::default()
            };
            let options = CallOptions::default();
            let response =
                self.context.masters.call(request, options, async |mut c, r| c.operate_source(r).await).await;

            if let Ok(response) = &response
                && response.result
            {
                let created = response.sources.iter().map(|row| row.source.clone());
                relays_to_pause.extend(created.filter(|id| self.stages.paused_relays.contains(id)));
            }
            self.record(&file, response.and_then(|r| import_outcome(r.result, &r.msg, &r.sources)));
        }
        relays_to_pause
    }

    async fn pause_relays(&mut self, sources: Vec<String>, stages_file: &Path) {
        let request = OperateWorkerRelayRequest { op: RelayOp::PauseRelay.into(), sources };
        let options = CallOptions::default();
        let response = self
            .context
            .masters
            .call(request, options, async |mut c, r| c.operate_worker_relay_task(r).await)
            .await;
        self.record(stages_file, response.and_then(|r| import_outcome(r.result, &r.msg, &r.sources)));
    }

    async fn start_tasks(&mut self, files: Vec<(PathBuf, String)>) {
        for (file, task) in files {
            self.begin_step("starting task", &file);
            let request = self.stages.start_request(task);
            let options = CallOptions::default();
            let response =
                self.context.masters.call(request, options, async |mut c, r| c.start_task(r).await).await;
            self.record(&file, response.and_then(|r| import_outcome(r.result, &r.msg, &r.sources)));
        }
    }

    async fn start_relays(&mut self, sources: Vec<String>) {
        for source in sources {
            self.context.progress.set_step(
                self.steps,
                self.steps,
                &format!("starting the relay log of {source}"),
            );
            let label = format!("{RELAY_WORKERS_FILE}, {source}");
            let request =
                OperateRelayRequest { op: RelayOpV2::StartRelayV2.into(), source, worker: Vec::new() };
            let options = CallOptions::default();
            let response =
                self.context.masters.call(request, options, async |mut c, r| c.operate_relay(r).await).await;
            self.record(
                Path::new(&label),
                response.and_then(|r| import_outcome(r.result, &r.msg, &r.sources)),
            );
        }
    }

    fn begin_step(&mut self, action: &str, file: &Path) {
        let name = file.file_stem().unwrap_or_default().display();
        self.context.progress.set_step(self.steps_done, self.steps, &format!("{action} {name}"));
        self.steps_done += 1;
    }

    fn record(&mut self, file: &Path, outcome: Result<String, Failure>) {
        self.has_failed |= outcome.is_err();
        let text = outcome.unwrap_or_else(|failure| failure.output().stderr.trim_end().to_owned());
        self.messages.push(format!("{}: {text}", file.display()));
    }
}

/// Returns the message to print for the import of one file. An existing source or task counts as success.
/// Fails if any of `rows` failed, even if `result` is true.
fn import_outcome(result: bool, message: &str, rows: &[CommonWorkerResponse]) -> Result<String, Failure> {
    let failed: Vec<String> =
        rows.iter().filter(|r| !r.result).map(|r| format!("{}: {}", r.source, r.msg)).collect();
    if result && failed.is_empty() {
        return Ok("done".to_owned());
    }
    if !result && (has_code(message, Code::SourceExists) || has_code(message, Code::SubtaskExists)) {
        return Ok("already exists, left unchanged".to_owned());
    }

    let mut lines = vec![message.to_owned()];
    lines.extend(failed);
    Err(Failure::message(lines.join("\n").trim()))
}

/// Returns the sources that had a relay log according to DM's export, or none if `file` does not exist.
fn read_relay_sources(file: &Path) -> Result<Vec<String>, Failure> {
    if is_absent(file) {
        return Ok(Vec::new());
    }
    let text = read_file(&file.display().to_string())?;
    let workers: BTreeMap<String, Vec<String>> = serde_json::from_str(&text)
        .map_err(|error| Failure::message(format!("cannot parse {}: {error}", file.display())))?;
    Ok(workers.into_keys().collect())
}

/// Returns the path and content of each YAML file in `dir`, sorted by name. A missing directory counts as
/// empty.
fn read_config_files(dir: &Path) -> Result<Vec<(PathBuf, String)>, Failure> {
    list_yaml_files(dir)?
        .into_iter()
        .map(|path| Ok((path.clone(), read_config(&path.display().to_string())?)))
        .collect()
}

fn list_yaml_files(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let failed = |error| Failure::message(format!("cannot read directory {}: {error}", dir.display()));
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    let paths: Result<Vec<PathBuf>, _> = entries.map(|entry| entry.map(|e| e.path())).collect();
    let mut paths = paths.map_err(failed)?;
    paths.retain(|path| path.extension().is_some_and(|e| e == "yaml" || e == "yml"));
    paths.sort();
    Ok(paths)
}
