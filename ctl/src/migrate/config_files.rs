//! `migrate --print-config`.

use super::migration::Migration;
use super::plan::to_yaml;
use crate::failure::Failure;
use crate::output::write_stdout;
use crate::terminal::{Tone, escape_controls};
use dm_proto::config::redact_secrets;
use dm_proto::error::{Code, Error, shell_word};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

impl Migration {
    /// Writes the source and task files into `directory`, or prints them without their passwords.
    pub(super) async fn print_config(&mut self, directory: Option<&Path>) -> Result<(), Failure> {
        // The files may be meant for workers in a network that this machine cannot reach, so a failed probe is only a
        // warning.
        match self.probe_servers().await {
            Ok(source) => self.resolve_databases(&source)?,
            // Only the source knows the list of all databases.
            Err(failure) if self.plan.source.has_all_databases => return Err(failure),
            Err(failure) => {
                self.console.entry(Tone::Warning, "Warning", &failure.text());
                self.console.detail(
                    "Review `security`, `enable-gtid` and `case-sensitive`, which depend on the servers.",
                );
            }
        }

        let files =
            [("source", to_yaml(&self.plan.source_file())?), ("task", to_yaml(&self.plan.task_file())?)];
        let mut documents = Vec::new();
        for (kind, text) in &files {
            let text = redact_secrets(text)?;
            documents.push(format!("# {kind}.yaml\n{text}"));
            self.record(&format!("{kind}File"), text.into());
        }

        let Some(directory) = directory else {
            if self.json.is_none() && !write_stdout(&escape_controls(&documents.join("---\n"))) {
                return Err(Failure::message("cannot write to standard output"));
            }
            return Ok(());
        };

        let files = files.map(|(kind, text)| (directory.join(format!("{kind}.yaml")), text));
        write_new_files(directory, &files)?;
        self.console.entry(
            Tone::Good,
            "Written",
            "The files contain the passwords. To use them on a cluster:",
        );
        for (command, (path, _)) in ["operate-source create", "start-task"].iter().zip(&files) {
            self.console.command(&format!("dmctl {command} {}", shell_word(&path.to_string_lossy())));
        }
        Ok(())
    }
}

/// Writes files that only their owner can read. Writes nothing if one of them exists.
fn write_new_files(directory: &Path, files: &[(PathBuf, String)]) -> Result<(), Error> {
    let failed = |path: &Path, cause: std::io::Error| {
        let error =
            Code::MigrateArguments.error(format!("cannot write {}", path.display())).with_cause(cause);
        error.with_workaround("Specify a new directory after --print-config.")
    };
    if let Some((path, _)) = files.iter().find(|(path, _)| path.exists()) {
        return Err(failed(path, std::io::ErrorKind::AlreadyExists.into()));
    }

    std::fs::create_dir_all(directory).map_err(|error| failed(directory, error))?;
    for (path, text) in files {
        let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| failed(path, error))?;
    }
    Ok(())
}
