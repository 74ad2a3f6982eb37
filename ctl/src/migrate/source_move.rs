//! Continues a migration from another server of the source's replication topology, without a second copy.

use super::migration::Migration;
use super::start::parse_tree;
use crate::failure::Failure;
use crate::terminal::Tone;
use dm_proto::CheckState;
use dm_proto::error::{Code, shell_word};
use dm_proto::pb::CfgType;

impl Migration {
    /// Takes over the source of the `stored` task. Returns its address if the URL names another one.
    pub async fn adopt_source(&mut self, stored: &str) -> Result<Option<String>, Failure> {
        let task = parse_tree(stored)?;
        let id = task["mysql-instances"][0]["source-id"].as_str().unwrap_or_default();
        // A source that `migrate` has not created may serve other tasks.
        if id.rsplit_once('-').is_none_or(|(name, _)| name != self.plan.task) {
            return Ok(None);
        }
        let Some(file) = self.stored_file(CfgType::SourceType, id.to_owned()).await? else { return Ok(None) };
        self.plan.stored_source_id = Some(id.to_owned());
        let previous = parse_tree(&file)?["from"].take();
        let wanted = self.plan.source.connection_block();
        let has_moved = previous["host"] != wanted["host"] || previous["port"] != wanted["port"];
        Ok(has_moved
            .then(|| format!("{}:{}", previous["host"].as_str().unwrap_or_default(), previous["port"])))
    }

    /// Fails unless the task can continue from the server in the URL instead of the `previous` one.
    pub async fn check_source_move(&mut self, previous: &str) -> Result<(), Failure> {
        let lines = self.inspect(false).await?.lines;
        let history = lines.iter().find(|line| line.name == "source_history");
        let obstacle = history
            .filter(|line| line.state() != CheckState::Success)
            .or(lines.iter().find(|line| line.state() == CheckState::Failure));
        match (obstacle, history) {
            (Some(line), _) => Err(self.other_source_error(previous, &line.message)),
            (None, None) => {
                Err(self.other_source_error(previous, "the copy from that server has not finished"))
            }
            (None, Some(_)) => {
                let text = format!("from {previous} to {}, without a new copy", self.plan.source.address());
                self.console.entry(Tone::Good, "Moving", &text);
                Ok(())
            }
        }
    }

    pub fn other_source_error(&self, previous: &str, cause: &str) -> Failure {
        let (code, flag) = match self.data_dir {
            Some(_) => (Code::PrivateCluster, "--data-dir"),
            None => (Code::MigrateArguments, "--name"),
        };
        let message = format!("task {} already exists with another source, {previous}", self.plan.task);
        let advice =
            format!("Use that address in the URL. For a separate migration, specify another {flag}.");
        code.error(message).with_cause(cause).with_workaround(advice).into()
    }

    /// Returns why no switch can follow, if the source follows another server.
    pub fn replica_obstacle(&self) -> Option<String> {
        let role = &self.plan.source_facts.follower_role;
        let flag = self
            .data_dir
            .as_ref()
            .map(|path| format!(" and --data-dir {}", shell_word(&path.to_string_lossy())));
        (!role.is_empty()).then(|| {
            format!(
                "the source is {role}. To switch, stop this command and run it with the primary's URL{}",
                flag.unwrap_or_default()
            )
        })
    }
}
