//! Continues a migration on another server of the source's or the target's replication topology, without a second
//! copy.

use super::{
    migration::Migration,
    server::{Server, Side},
    start::parse_tree,
};
use crate::{failure::Failure, terminal::Tone};
use dm_proto::{
    CheckState,
    error::{Code, shell_word},
    pb::CfgType,
};
use serde_json::Value;

impl Migration {
    /// Takes over the source of the `stored` task. Returns its address if the URL names another one.
    pub(super) async fn adopt_source(&mut self, stored: &str) -> Result<Option<String>, Failure> {
        let task = parse_tree(stored)?;
        let id = task["mysql-instances"][0]["source-id"].as_str().unwrap_or_default();
        // Adopt only a source whose ID has the form that `migrate` gives it. Any other source may serve other tasks.
        if id.rsplit_once('-').is_none_or(|(name, _)| name != self.plan.task) {
            return Ok(None);
        }

        let Some(file) = self.stored_file(CfgType::SourceType, id.to_owned()).await? else { return Ok(None) };
        self.plan.stored_source_id = Some(id.to_owned());
        Ok(address_if_moved(&parse_tree(&file)?["from"], &self.plan.source))
    }

    /// Returns the target of the `stored` task if the URL names another one.
    pub(super) fn previous_target(&self, stored: &str) -> Result<Option<String>, Failure> {
        Ok(address_if_moved(&parse_tree(stored)?["target-database"], &self.plan.target))
    }

    /// Fails unless the server in the URL is a primary with the task's checkpoint. The checkpoint commits with the
    /// rows, so the task applies again whatever a failover has lost.
    pub(super) async fn check_target_move(&mut self, previous: &str) -> Result<(), Failure> {
        let lines = self.inspect(false).await?.lines;
        let obstacle = lines.iter().find(|line| {
            line.state() == CheckState::Failure
                || (line.name == "target_role" && line.state() != CheckState::Success)
        });
        if let Some(line) = obstacle {
            return Err(self.other_server_error(Side::Target, previous, &line.message));
        }
        if lines.iter().all(|line| line.name != "checkpoint") {
            return Err(self.other_server_error(
                Side::Target,
                previous,
                "the server in the URL does not have the task's checkpoint",
            ));
        }

        self.print_move(previous, &self.plan.target);
        Ok(())
    }

    fn print_move(&self, previous: &str, server: &Server) {
        self.console.entry(
            Tone::Good,
            "Moving",
            &format!("from {previous} to {}, without a new copy", server.address()),
        );
    }

    /// Fails unless the task can continue from the server in the URL instead of the `previous` one.
    pub(super) async fn check_source_move(&mut self, previous: &str) -> Result<(), Failure> {
        let lines = self.inspect(false).await?.lines;
        let history = lines.iter().find(|line| line.name == "source_history");
        let obstacle = history
            .filter(|line| line.state() != CheckState::Success)
            .or(lines.iter().find(|line| line.state() == CheckState::Failure));

        match (obstacle, history) {
            (Some(line), _) => Err(self.other_server_error(Side::Source, previous, &line.message)),
            (None, None) => Err(self.other_server_error(
                Side::Source,
                previous,
                "the copy from that server has not finished",
            )),
            (None, Some(_)) => {
                self.print_move(previous, &self.plan.source);
                Ok(())
            }
        }
    }

    pub(super) fn other_server_error(&self, side: Side, previous: &str, cause: &str) -> Failure {
        let (code, flag) = match self.data_dir {
            Some(_) => (Code::PrivateCluster, "--data-dir"),
            None => (Code::MigrateArguments, "--name"),
        };
        let message =
            format!("task {} already exists with another {}, {previous}", self.plan.task, side.name());
        let advice =
            format!("Use that address in the URL. For a separate migration, specify another {flag}.");
        code.error(message).with_cause(cause).with_workaround(advice).into()
    }

    /// Returns why no switch can follow, if the source follows another server.
    pub(super) fn replica_obstacle(&self) -> Option<String> {
        let role = &self.plan.source_facts.follower_role;
        if role.is_empty() {
            return None;
        }

        let flag = match &self.data_dir {
            Some(path) => format!(" and --data-dir {}", shell_word(&path.to_string_lossy())),
            None => String::new(),
        };
        Some(format!(
            "the source is {role}. To switch, stop this command and run it with the primary's URL{flag}"
        ))
    }
}

fn address_if_moved(stored: &Value, server: &Server) -> Option<String> {
    let has_moved = stored["host"] != server.host || stored["port"] != server.port;
    if !has_moved {
        return None;
    }
    Some(format!("{}:{}", stored["host"].as_str().unwrap_or_default(), stored["port"]))
}
