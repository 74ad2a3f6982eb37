//! Compares the tables that the user has created on the target with those that the load would create. The diff does the
//! same after the copy, and its differences block the switch.
use dm_schema::{
    Dialect, TableName,
    diff::{DefinitionPair, compare_definitions},
};
use dm_target::probe;
use dm_worker_core::{
    context::target_address,
    tables::parse_definition,
    target_server::classify_target_error,
    translation::{definition_dialect, preview_target_definition},
};
use dm_worker_db::{failure::Failure, problem::Problem};

use super::survey::Survey;
use crate::{
    names::format_list,
    topology::{Channel, Topology},
};

pub(super) struct ExistingTables<'a> {
    channel: &'a Channel,
    dialect: Dialect,
    /// TiDB's tables are exempt from some differences.
    is_utf8_only: bool,
    differences: Vec<String>,
}

impl<'a> ExistingTables<'a> {
    /// Returns `None` after the copy, and for a restored backup, whose tables the binlog has yet to bring up to date.
    pub(super) async fn before_copy(
        topology: &Topology,
        channel: &'a Channel,
        old: &Survey,
    ) -> Result<Option<Self>, Failure> {
        let subtask = &channel.subtask;
        if !topology.is_before_copy || subtask.is_restored {
            return Ok(None);
        }

        let probed = Box::pin(probe(&target_address(subtask), &subtask.meta_schema, &subtask.task)).await;
        let profile = probed.map_err(|error| classify_target_error(&error))?;
        let dialect = definition_dialect(old.info.flavor, &profile);
        Ok(Some(Self { channel, dialect, is_utf8_only: !profile.converts_text, differences: Vec::new() }))
    }

    pub(super) fn compare(
        &mut self,
        table: &TableName,
        routed: &TableName,
        on_source: &str,
        on_target: &str,
    ) -> Result<(), Failure> {
        let rules = &self.channel.rules;
        let expected_sql =
            preview_target_definition(on_source, (table, routed), rules, &self.dialect, |_| {})?;
        let expected = parse_definition(&expected_sql, routed)?.renamed(routed.clone());
        let mut actual = parse_definition(on_target, routed)?.renamed(routed.clone());
        actual.utf8_only = self.is_utf8_only;

        let pair = DefinitionPair {
            expected: &expected,
            expected_sql: &expected_sql,
            actual: &actual,
            actual_sql: on_target,
            extracted: &rules.extracted_columns(table)?,
            merged: false,
        };
        for sentence in compare_definitions(&pair).differences {
            self.differences.push(format!("{routed} ({})", sentence.trim_end_matches('.')));
        }
        Ok(())
    }

    pub(super) fn into_warning(self) -> Option<Problem> {
        if self.differences.is_empty() {
            return None;
        }
        let message = format!(
            "the verification will fail for tables that the target already has: {}",
            format_list(self.differences)
        );
        Some(Problem::warning(
            "application",
            message,
            "Alter these tables on the target, or drop them before the copy.",
        ))
    }
}
