//! `config export` and `config import`: every source and task as files.

use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::{read_config, read_file};
use dm_proto::pb::{
    CommonWorkerResponse, OperateRelayRequest, OperateSourceRequest, RelayOpV2, SourceOp, StartTaskRequest,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const SOURCES: &str = "sources";
const TASKS: &str = "tasks";
/// Which workers held relay logs, in exports of DM.
const RELAY_WORKERS: &str = "relay_workers.json";
/// Holds the format of the export. Without it, as in exports of DM, the format is 1.
const FORMAT_FILE: &str = "format.json";
const FORMAT: u64 = 1;

/// What stands in place of a password that is not shown.
const HIDDEN: &str = "******";

pub(super) async fn export(
    context: &mut Context,
    dir: &Path,
    with_passwords: bool,
) -> Result<String, Failure> {
    check_format(dir)?;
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
    let mut messages = write_all(&dir.join(SOURCES), &sources.source_configs)?;
    messages.extend(write_all(&dir.join(TASKS), &tasks.task_configs)?);
    let file = dir.join(FORMAT_FILE);
    write(&file, &format!("{{\"format\": {FORMAT}}}\n"))
        .map_err(|error| Failure::message(format!("write {}: {error}", file.display())))?;
    let files = sources.source_configs.values().chain(tasks.task_configs.values());
    let hidden = files.filter(|text| text.contains(HIDDEN)).count();
    if hidden > 0 {
        messages.push(format!(
            "[warn] {hidden} files have {HIDDEN} in place of passwords, and can't be imported like this: the masters have no `secret-key-path`. \
             `config export --with-passwords` writes the passwords in clear"
        ));
    }
    messages.push(format!("export configs to directory `{}` succeed", dir.display()));
    Ok(messages.join("\n"))
}

/// Refuses the folder of a later version's export: a part of it would be imported, or overwritten.
fn check_format(dir: &Path) -> Result<(), Failure> {
    let file = dir.join(FORMAT_FILE);
    if !file.exists() {
        return Ok(());
    }
    let text = read_file(&file.display().to_string())?;
    let json = serde_json::from_str::<serde_json::Value>(&text).ok();
    match json.and_then(|json| json["format"].as_u64()) {
        Some(..=FORMAT) => Ok(()),
        Some(format) => Err(Failure::message(format!(
            "the export in `{}` has format {format}, and this dmctl reads up to {FORMAT}; it was written by a later version: run that one",
            dir.display()
        ))),
        None => Err(Failure::message(format!(
            "{} does not name a format: remove the file, or give the folder of an export with --path",
            file.display()
        ))),
    }
}

/// The name of something as the name of a file, from which it could be read again.
fn file_name(name: &str) -> String {
    format!("{}.yaml", name.replace('%', "%25").replace('/', "%2F"))
}

/// Writes the files. Gives remarks for a person.
fn write_all(dir: &Path, files: &BTreeMap<String, String>) -> Result<Vec<String>, Failure> {
    let failed = |path: &Path, error| Failure::message(format!("write {}: {error}", path.display()));
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|e| failed(dir, e))?;
    let mut written = BTreeSet::new();
    for (name, text) in files {
        let path = dir.join(file_name(name));
        write(&path, text).map_err(|e| failed(&path, e))?;
        written.insert(path);
    }
    // A file of an earlier export whose task was removed since must not be imported.
    let mut messages = Vec::new();
    for path in paths(dir)?.into_iter().filter(|path| !written.contains(path)) {
        let aside = path.with_extension("yaml.old");
        std::fs::rename(&path, &aside).map_err(|e| failed(&path, e))?;
        messages.push(format!("{} is not in the cluster: it is {} now", path.display(), aside.display()));
    }
    Ok(messages)
}

/// Writes a file that only this user can read: it names hosts and accounts.
pub(super) fn write(file: &Path, text: &str) -> std::io::Result<()> {
    let mut open = std::fs::OpenOptions::new();
    open.write(true).create(true).truncate(true).mode(0o600).open(file)?.write_all(text.as_bytes())
}

/// Creates the sources, then starts the tasks. Existing ones stay as they are. After a failure the others are still tried.
pub(super) async fn import(context: &mut Context, dir: &Path) -> Result<String, Failure> {
    check_format(dir)?;
    let (sources, tasks) = (files(&dir.join(SOURCES))?, files(&dir.join(TASKS))?);
    if sources.is_empty() && tasks.is_empty() {
        let why = format!(
            "`{}` has no files in `{SOURCES}` or `{TASKS}`: give the folder of an export with --path",
            dir.display()
        );
        return Err(Failure::message(why));
    }
    let (mut messages, mut failed) = (Vec::new(), false);
    let mut note = |file: &Path, outcome: Result<String, Failure>| {
        failed |= outcome.is_err();
        let text = outcome.unwrap_or_else(|failure| failure.texts().1.trim_end().to_owned());
        messages.push(format!("{}: {text}", file.display()));
    };
    let (progress, steps, mut done) = (context.progress.clone(), sources.len() + tasks.len(), 0);
    let mut begin = |what: &str, file: &Path| {
        progress.step(done, steps, &format!("{what} {}", file.file_stem().unwrap_or_default().display()));
        done += 1;
    };
    for (file, text) in sources {
        begin("creating source", &file);
        let request = OperateSourceRequest {
            op: SourceOp::StartSource.into(),
            config: vec![text],
            ..Default::default()
        };
        let options = CallOptions::default();
        let answer = context.masters.call(request, options, async |mut c, r| c.operate_source(r).await).await;
        note(&file, answer.and_then(|a| outcome(a.result, &a.msg, &a.sources)));
    }
    for (file, task) in tasks {
        begin("starting task", &file);
        let request = StartTaskRequest { task, ..Default::default() };
        let options = CallOptions::default();
        let answer = context.masters.call(request, options, async |mut c, r| c.start_task(r).await).await;
        note(&file, answer.and_then(|a| outcome(a.result, &a.msg, &a.sources)));
    }
    for source in relayed(&dir.join(RELAY_WORKERS))? {
        progress.step(steps, steps, &format!("starting the relay log of {source}"));
        let request = OperateRelayRequest { op: RelayOpV2::StartRelayV2.into(), source, worker: Vec::new() };
        let (options, file) = (CallOptions::default(), format!("{RELAY_WORKERS}, {}", request.source));
        let answer = context.masters.call(request, options, async |mut c, r| c.operate_relay(r).await).await;
        note(Path::new(&file), answer.and_then(|a| outcome(a.result, &a.msg, &a.sources)));
    }
    if failed {
        return Err(Failure::message(format!("not everything was imported\n{}", messages.join("\n"))));
    }
    messages.push(format!("import configs from directory `{}` succeed", dir.display()));
    Ok(messages.join("\n"))
}

/// The result for one file. An answer with result true may still have a source at which the command failed.
fn outcome(result: bool, message: &str, rows: &[CommonWorkerResponse]) -> Result<String, Failure> {
    let failed: Vec<String> =
        rows.iter().filter(|r| !r.result).map(|r| format!("{}: {}", r.source, r.msg)).collect();
    match result {
        true if failed.is_empty() => Ok("done".to_owned()),
        false if message.contains("already exist") => Ok("exists already, and stays as it is".to_owned()),
        _ => Err(Failure::message([&[message.to_owned()][..], &failed].concat().join("\n").trim())),
    }
}

/// Sources that had a relay log in DM; none if the file does not exist.
fn relayed(file: &Path) -> Result<Vec<String>, Failure> {
    if !file.exists() {
        return Ok(Vec::new());
    }
    let text = read_file(&file.display().to_string())?;
    let workers: BTreeMap<String, Vec<String>> = serde_json::from_str(&text)
        .map_err(|error| Failure::message(format!("read {}: {error}", file.display())))?;
    Ok(workers.into_keys().collect())
}

/// The files of a folder with their texts, by name; none if the folder does not exist.
fn files(dir: &Path) -> Result<Vec<(PathBuf, String)>, Failure> {
    paths(dir)?
        .into_iter()
        .map(|path| Ok((path.clone(), read_config(&path.display().to_string())?)))
        .collect()
}

fn paths(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let failed = |error| Failure::message(format!("read {}: {error}", dir.display()));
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
