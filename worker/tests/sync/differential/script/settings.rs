//! The steps of a script that set global variables, accounts and the task's configuration.
use anyhow::{Context, Result};
use dm_tests::{SOURCE_USER, TARGET_USER};

use super::{CASE_USER, Case, Side};

impl Case<'_> {
    /// Sets a global variable until the case ends. A variable or value that the server rejects is noted in
    /// the script.
    pub(super) async fn set_global(&mut self, side: Side, assignment: &str) -> Result<()> {
        let (name, _) = assignment.split_once('=').context("no assignment")?;
        let key = (side, name.trim().to_owned());
        if self.changed_globals.contains(&key) {
            self.script.pop();
            return Ok(());
        }
        let sql = format!("SET @previous_{0} = @@GLOBAL.{0}; SET GLOBAL {assignment}", key.1);
        match self.observer(side).run(&sql).await {
            Ok(()) => self.changed_globals.push(key),
            Err(error) => match error.downcast_ref::<mysql_async::Error>() {
                Some(mysql_async::Error::Server(error)) => self.script.push(format!("-- rejected: {error}")),
                _ => return Err(error),
            },
        }
        Ok(())
    }

    pub(super) async fn grant(&mut self, side: Side, grant: &str) -> Result<()> {
        let password = self.servers.fixture.source.password();
        self.own_accounts.push(side);
        let create = format!("CREATE USER IF NOT EXISTS {CASE_USER} IDENTIFIED BY '{password}'");
        self.observer(side).run(&format!("{create}; GRANT {grant} TO {CASE_USER}")).await
    }

    pub(super) fn configure(&mut self) {
        let user = |side, standard| if self.own_accounts.contains(&side) { CASE_USER } else { standard };
        let share = if self.verifies_from.is_some() { "100%" } else { "off" };
        add_line(
            &mut self.task_lines,
            "",
            &format!("diff: {{auto-repair: {}, background: {share}}}", self.heals),
        );
        let fixture = &mut self.servers.fixture;
        fixture.source_user = user(Side::Source, SOURCE_USER);
        fixture.target_user = user(Side::Target, TARGET_USER);
        fixture.set_rules(
            "    block-allow-list: case\n    syncer-config-name: case\n",
            &format!(
                "block-allow-list:\n  case:\n    do-dbs: [d1, d2, marker]\nsyncers:\n  case:\n    worker-count: 4\n{}{}",
                self.syncer_lines, self.task_lines
            ),
        );
        if self.routed {
            let route = "routes:\n  case:\n    schema-pattern: d1\n    target-schema: r1\n";
            fixture.add_rules("    route-rules: [case]\n", route);
        }
        if let Some(event) = &self.ignored_event {
            let filter =
                format!("schema-pattern: d2, table-pattern: kept, events: [{event}], action: Ignore");
            fixture.add_rules("    filter-rules: [case]\n", &format!("filters: {{case: {{{filter}}}}}\n"));
        }
    }
}

/// Appends a YAML line unless its key is already there.
pub(in crate::differential) fn add_line(lines: &mut String, indent: &str, line: &str) {
    let key = line.split(':').next();
    if !lines.lines().any(|other| other.trim().split(':').next() == key) {
        lines.push_str(&format!("{indent}{line}\n"));
    }
}
