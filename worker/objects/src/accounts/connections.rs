//! Reads everything that a comparison of accounts needs from the source and the target.
use std::collections::BTreeSet;

use dm_proto::{
    advice::Advice,
    config::{ObjectGroup, SourceConfig, SubtaskConfig},
    error::Scope,
};
use dm_schema::{TableName, quote_identifier};
use dm_worker_core::{
    checkpoint::{StartDefinitions, read_lookalikes},
    rules::Rules,
};
use dm_worker_db::{
    catalog::{list_all_tables, list_user_databases},
    connection::{QueryTimeout, none_if_denied},
    failure::Failure,
    problem::Problem,
    server::{Capability, ServerInfo},
};
use futures::FutureExt as _;
use mysql_async::Conn;

use super::{
    Account,
    catalog::AccountCatalog,
    ledger::AccountLedger,
    plan::{AccountPlan, plan_accounts},
    report::{Progress, Reporter},
    routing::GrantRouter,
    selection::AccountSelector,
    snapshot::AccountSnapshot,
    timeouts::{SOURCE_TIMEOUT, TARGET_TIMEOUT},
    writers::find_writers,
};
use crate::read::list_objects;

/// The result of reading the accounts of both servers.
pub(super) enum Reading {
    Complete(Box<AccountSnapshot>),
    /// A blocker for each server whose accounts the task may not read.
    Denied(Vec<Problem>),
}

/// The connections of one comparison.
pub(super) struct Connections {
    source: Conn,
    pub target: Conn,
}

impl Connections {
    pub(super) async fn open(source: &SourceConfig, subtask: &SubtaskConfig) -> Result<Self, Failure> {
        Ok(Self {
            source: dm_worker_db::source::connect(source).await?,
            target: dm_worker_core::target_server::connect(subtask).await?,
        })
    }

    /// Reads the accounts of both servers, and selects those that the target should have.
    pub(super) async fn read(
        &mut self,
        subtask: &SubtaskConfig,
        definers: &BTreeSet<Account>,
    ) -> Result<Reading, Failure> {
        let source_id = subtask.source_id.clone();
        let source = read_catalog(&mut self.source, Scope::Upstream, &format!("source {source_id}")).await?;
        let target = read_catalog(&mut self.target, Scope::Downstream, "the target").await?;
        let (mut source, target) = match (source, target) {
            (Ok(source), Ok(target)) => (source, target),
            (source, target) => {
                return Ok(Reading::Denied(source.err().into_iter().chain(target.err()).collect()));
            }
        };

        let message = "cannot read which accounts the task has created";
        let ledger = Box::pin(AccountLedger::read(&mut self.target, subtask)).map(none_if_denied);
        let Some(ledger) = TARGET_TIMEOUT.query(message, ledger).await? else {
            return Ok(Reading::Denied(vec![privilege_blocker(
                &target.server,
                "the target",
                Scope::Downstream,
                Capability::WriteRows,
                &subtask.meta_schema,
            )]));
        };

        let message = "cannot list the tables of the source";
        let databases = SOURCE_TIMEOUT.query(message, list_user_databases(&mut self.source)).await?;
        let tables = SOURCE_TIMEOUT.query(message, list_all_tables(&mut self.source)).await?;
        SOURCE_TIMEOUT.query(message, Box::pin(source.forget_dropped_columns(&mut self.source))).await?;

        let rules = Rules::new(subtask)?;
        read_lookalikes(&rules, subtask, &tables).await?;
        let is_after_switch =
            StartDefinitions::new(&subtask.meta_schema, &subtask.task, &source_id).is_among(&tables);
        let router =
            GrantRouter::new(rules, target.names, databases, tables, subtask.exclude_objects.clone())?;
        let wanted = AccountSelector::new(&source, &target, &router)?.select(
            definers,
            &ledger.copied_from(&source_id),
            is_after_switch,
        );
        Ok(Reading::Complete(Box::new(AccountSnapshot {
            source_id,
            source,
            target,
            ledger,
            router,
            wanted,
            definers: definers.clone(),
            is_after_switch,
        })))
    }

    /// Lists the target's tables, views and routines, on which alone a privilege can be granted.
    pub(super) async fn list_target_objects(
        &mut self,
        snapshot: &AccountSnapshot,
    ) -> Result<Vec<TableName>, Failure> {
        let message = "cannot list the objects of the target";
        let schemas = snapshot.router.databases().values().cloned().collect();
        let groups = [ObjectGroup::Routines].into();
        let routines =
            TARGET_TIMEOUT.query(message, list_objects(&mut self.target, &groups, &schemas)).await?;
        let mut names = TARGET_TIMEOUT.query(message, list_all_tables(&mut self.target)).await?;
        names.extend(routines.into_iter().map(|routine| routine.key.name));
        Ok(names)
    }

    /// Describes the differences in a snapshot.
    pub(super) async fn checklist(
        &mut self,
        snapshot: &AccountSnapshot,
        progress: Progress<'_>,
    ) -> Result<Vec<Problem>, Failure> {
        let plans = plan_accounts(snapshot);

        let mut writers = BTreeSet::new();
        // Finding the writers needs the source's stored programs, which are slow to list. The writers only decide how
        // severe a difference is, so they are found only if there is a difference.
        let has_difference = |plan: &AccountPlan| {
            !plan.steps.is_empty() || plan.shadows.is_some() || plan.password.needs_operator()
        };
        if plans.iter().any(has_difference) {
            let tables = snapshot.router.source_objects();
            let search = find_writers(&mut self.source, &snapshot.source, &tables);
            writers =
                SOURCE_TIMEOUT.query("cannot find the accounts that can write on the source", search).await?;
        }
        Ok(Reporter { snapshot, progress, writers }.checklist(&plans))
    }
}

fn privilege_blocker(
    info: &ServerInfo,
    server: &str,
    scope: Scope,
    needed: Capability,
    database: &str,
) -> Problem {
    let message = format!(
        "account {} cannot read the accounts in database {} of {server}",
        info.grants.account(),
        quote_identifier(database)
    );
    Problem::blocker(
        "privileges",
        message,
        Advice::pointing_to_sql(format!("Run this statement on {server}.")),
    )
    .with_grants(scope, [info.grants.grant_on_schema(info.privileges_for(needed), database)])
}

/// Returns a server's accounts, or the blocker that says which privilege the task lacks to read them.
async fn read_catalog(
    conn: &mut Conn,
    scope: Scope,
    server: &str,
) -> Result<Result<AccountCatalog, Problem>, Failure> {
    let timeout = QueryTimeout::new(scope, SOURCE_TIMEOUT.duration());
    let message = format!("cannot read the accounts of {server}");
    if let Some(catalog) =
        timeout.query(&message, Box::pin(AccountCatalog::read(conn)).map(none_if_denied)).await?
    {
        return Ok(Ok(catalog));
    }

    let info = timeout.query(&message, ServerInfo::read(conn)).await?;
    Ok(Err(privilege_blocker(&info, server, scope, Capability::ReadRows, "mysql")))
}
