//! Resolves `--all-databases` and `/*` to a list of names, once for each migration.
//!
//! The task gets the names and no pattern. Otherwise a database that is created on the source later would be replicated
//! without a check, and a repeated command would mean another migration.

use super::migration::Migration;
use super::plan::is_system_database;
use super::selection::name_from_pattern;
use super::start::parse_tree;
use crate::failure::Failure;
use crate::terminal::{Tone, pluralise};
use dm_proto::config::MIGRATE_BLOCK;
use dm_proto::error::{Code, Error};
use dm_proto::pb::InspectSourceResponse;
use serde_json::json;

const NAME_THE_DATABASES: &str = "name the databases in the source URL";

impl Migration {
    /// Takes the list from the `stored` task of an earlier run. That needs no server, so it also works during a switch.
    pub(super) fn adopt_databases(&mut self, stored: Option<&str>) -> Result<(), Failure> {
        let Some(stored) = stored else { return Ok(()) };
        if !self.plan.source.has_all_databases {
            return Ok(());
        }

        let task = parse_tree(stored)?;
        let patterns = task["block-allow-list"][MIGRATE_BLOCK]["do-dbs"].as_array().into_iter().flatten();
        let names: Option<Vec<String>> =
            patterns.map(|pattern| name_from_pattern(pattern.as_str()?)).collect();
        match names {
            Some(names) if !names.is_empty() => Ok(self.plan.select_databases(names)?),
            _ => {
                let message = format!("task {} already exists without a list of databases", self.plan.task);
                let advice = "For a separate migration, choose another --name.";
                Err(Code::MigrateArguments.error(message).with_workaround(advice).into())
            }
        }
    }

    /// Selects the databases of the probed `source`, unless an earlier run has done so, and prints them.
    pub(super) fn resolve_databases(&mut self, source: &InspectSourceResponse) -> Result<(), Failure> {
        if !self.plan.source.has_all_databases {
            return Ok(());
        }

        let mut listed = source.databases.clone();
        listed.retain(|name| is_user_database(name));
        if self.plan.source.databases.is_empty() {
            require_complete_list(source, &self.plan.source.address())?;
            if listed.is_empty() {
                let message = format!("the source {} has only system databases", self.plan.source.address());
                return Err(Code::MigrateArguments
                    .error(message)
                    .with_workaround("Check the source URL.")
                    .into());
            }
            self.plan.select_databases(listed.clone())?;
        }

        let selected = self.plan.source.databases.clone();
        self.console.entry(Tone::Strong, "Databases", &selected.join(", "));
        listed.retain(|name| !selected.contains(name));
        if !listed.is_empty() {
            let text = format!(
                "The list is that of the first run, so it omits {}: {}. To extend it, name all databases in the \
                 source URL, and add --name {}.",
                pluralise(listed.len(), "database"),
                listed.join(", "),
                self.plan.task
            );
            self.console.entry(Tone::Warning, "Warning", &text);
        }

        self.record("databases", json!(selected));
        self.record("omittedDatabases", json!(listed));
        Ok(())
    }
}

/// A server lists only the databases that the account may see, so a short list does not show that some are hidden.
fn require_complete_list(source: &InspectSourceResponse, address: &str) -> Result<(), Error> {
    if let Some(line) = source.lines.iter().find(|line| line.name == "databases") {
        let error =
            Code::MigrationStopped.error(format!("cannot list the databases of the source {address}"));
        return Err(error.with_cause(&line.message));
    }

    match source.server.as_ref().and_then(|facts| facts.listing_grant.as_deref()) {
        Some("") => Ok(()),
        Some(grant) => {
            let message = format!("the account may not see every database of the source {address}");
            let advice =
                format!("As an administrator, run \"{grant};\" on the source. Or {NAME_THE_DATABASES}.");
            Err(Code::CatalogNotVisible.error(message).with_workaround(advice))
        }
        None => {
            let error = Code::MigrationStopped.error("a master or a worker is too old for --all-databases");
            Err(error.with_workaround(format!("Upgrade dm-master and dm-worker, or {NAME_THE_DATABASES}.")))
        }
    }
}

fn is_user_database(name: &str) -> bool {
    // Servers list other subdirectories of their data directory, such as `lost+found`, with this prefix.
    !is_system_database(name) && !name.starts_with("#mysql50#")
}
