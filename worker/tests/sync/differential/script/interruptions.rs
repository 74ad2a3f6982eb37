//! The steps of a script that kill the worker or reload a table.
use anyhow::Result;
use dm_proto::worker::{DefinitionOp, DefinitionRequest, MetaStage};
use dm_tests::wait_until;

use super::{Case, Phase, STEP_TIMEOUT};
use crate::harness::fixture::TASK;

impl Case<'_> {
    pub(super) async fn replace_worker(&mut self) -> Result<()> {
        let servers = &mut *self.servers;
        servers.restart_worker().await?;
        let mut sources = servers.fixture.bound_sources(servers.epoch, MetaStage::MetaCreated);
        sources[0].config.push_str(&self.source_lines);
        self.is_copying |= self.phase == Phase::Loading;
        self.phase = Phase::Running;
        servers.leader.assign(sources).await
    }

    /// A rejected request stays in the script as a comment. The next comparison shows whether the task had stopped.
    pub(super) async fn reload(&mut self, table: &str) -> Result<()> {
        let servers = &*self.servers;
        wait_until(STEP_TIMEOUT, "a report of the task", async || Ok(servers.report().is_some())).await?;

        let request = DefinitionRequest {
            source_id: "s1".to_owned(),
            task: TASK.to_owned(),
            task_revision: 1,
            op: DefinitionOp::DefinitionReload.into(),
            tables: vec![format!("d1.{table}")],
            ..DefinitionRequest::default()
        };
        match servers.leader.request_definition(&servers.fixture.address, request).await?.error {
            Some(error) => self.script.push(format!("-- rejected: {}", error.message)),
            None => self.is_copying = true,
        }
        Ok(())
    }
}
