//! The state that all phases of one attempt share.
use std::{collections::BTreeSet, sync::atomic::AtomicU64};

use dm_binlog::BinlogLocation;
use dm_proto::config::OnDuplicate;
use dm_schema::TableName;
use dm_target::{Attachment, ResumeState};
use dm_worker_core::{
    checkpoint::BaseStream, context::SubtaskContext, rules::Rules, tables::suspect_unchecked_tables,
};
use dm_worker_db::{connection::SharedConnection, failure::Failure};
use dm_worker_objects::{copy_objects, refresh_statistics};
use dm_worker_scan::{KeyComparer, ReadLock, Snapshot, Throttle};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::{
    copy::Copier,
    deferred_indexes::IndexBuilder,
    duplicates::{keeps_target_rows, report_keeping_tables},
    ledger::{Ledger, table::TableState},
    stall::StallWatch,
};

pub(crate) struct Load<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub rules: &'a Rules,
    pub ledger: &'a Ledger<'a>,
    pub throttle: &'a Throttle,
    pub stall: StallWatch,
    pub indexes: IndexBuilder<'a>,
    pub comparer: KeyComparer,
    /// Whether loaded rows may replace target rows that have the same key. The operator has either configured this,
    /// or deleted the checkpoint of the previous run that wrote those rows.
    pub replaces: bool,
    /// Set if the task's rules add tables to an existing stream.
    pub added: Option<BaseStream>,
    /// The target's `max_allowed_packet`.
    pub max_packet: usize,
    pub is_resumed: bool,
    /// The folded target tables that keep their rows, although a table that they refer to is incomplete.
    pub lacking_parents: Mutex<BTreeSet<TableName>>,
    pub unlogged_copy_began: Notify,
}

impl<'a> Load<'a> {
    pub(crate) fn new(
        ledger: &'a Ledger<'a>,
        rules: &'a Rules,
        throttle: &'a Throttle,
        resume: &ResumeState,
        added: Option<BaseStream>,
    ) -> Self {
        let Ledger { context, attachment, .. } = *ledger;
        let replace_configured = context.subtask.loader.on_duplicate == OnDuplicate::Replace;

        Self {
            context,
            attachment,
            rules,
            ledger,
            throttle,
            stall: StallWatch::default(),
            indexes: IndexBuilder {
                context,
                attachment,
                rules,
                ledger,
                throttle,
                running: watch::Sender::default(),
            },
            comparer: KeyComparer::new(SharedConnection::new(context.source.from.clone())),
            replaces: replace_configured || (resume.meta_was_removed && !keeps_target_rows(context)),
            added,
            max_packet: resume.max_allowed_packet,
            is_resumed: resume.load.as_ref().is_some_and(|load| !load.finished),
            lacking_parents: Mutex::default(),
            unlogged_copy_began: Notify::new(),
        }
    }

    /// Returns a copier for tables that exist on the target.
    pub(crate) fn copier<'c>(&'c self, lock: &'c ReadLock, ending: &'c CancellationToken) -> Copier<'c> {
        let Self { context, attachment, rules, ledger, max_packet, is_resumed, .. } = *self;
        // The tables exist, so no reader has to wait for one.
        let (_, created_tables) = watch::channel(usize::MAX);
        Copier {
            context,
            attachment,
            ledger,
            comparer: &self.comparer,
            max_packet,
            throttle: self.throttle,
            rules,
            is_resumed,
            lock,
            ending,
            created_tables,
            overdraft: AtomicU64::new(0),
            is_provisional: false,
        }
    }

    /// Returns false if this attempt creates all tables, and none of them has a foreign key. The caller can then skip
    /// listing the foreign keys, for which the target may have to open every table.
    pub(crate) fn may_have_foreign_keys(&self) -> bool {
        let state = self.ledger.lock();
        let may_have_key =
            |table: &TableState| !table.entry.created_by_load || table.entry.create.contains("FOREIGN KEY");
        self.is_resumed || state.header.is_live || state.tables.values().any(may_have_key)
    }

    pub(crate) fn announce_snapshot(&self, snapshot: &Snapshot) {
        let BinlogLocation { position, gtids } = &snapshot.location;
        let readers = snapshot.conns.len();
        info!(file = %position.file, pos = position.pos, gtid = %gtids, method = snapshot.method, readers, "snapshot opened");
        self.ledger.progress.set_snapshot(snapshot.describe());
    }

    /// Keeps the throttle and its status current until a probe fails.
    pub(crate) async fn watch_servers(&self) -> Failure {
        self.throttle.pause_while_overloaded(|reason| self.ledger.progress.set_throttled(reason)).await
    }

    /// Records the incomplete tables whose existing rows take precedence over the copied rows.
    pub(crate) async fn report_keeping_tables(&self) -> Result<(), Failure> {
        let keeps = |table: &TableState| keeps_target_rows(self.context) && !table.entry.may_empty;
        let targets = {
            let state = self.ledger.lock();
            let keeping = state.incomplete().filter(|(_, table)| keeps(table));
            keeping.map(|(_, table)| table.entry.target()).collect()
        };
        report_keeping_tables(self.context, targets).await
    }

    /// Returns the names and definitions of the task's own tables that may have stored generated columns.
    fn tables_with_stored_columns(&self) -> Vec<(TableName, TableName, String)> {
        let state = self.ledger.lock();
        let entries = state.tables.values().map(|table| &table.entry);
        entries
            .filter(|entry| entry.may_empty && !entry.dropped && entry.create.contains(" STORED"))
            .map(|entry| (entry.source(), entry.target(), entry.create.clone()))
            .collect()
    }

    /// Runs the steps that follow the last row. Call this before marking the load as finished, because no later attempt
    /// repeats these steps for a finished load.
    pub(crate) async fn complete_target(&self) -> Result<(), Failure> {
        let tables = self.ledger.lock().tables.keys().cloned().collect();
        refresh_statistics(self.context, &Rules::for_attempt(self.context)?.loading_only(tables)).await;

        if !self.context.subtask.task_mode.syncs() {
            copy_objects(self.context).await?;
        } else if self.context.subtask.diff.auto_repair {
            Box::pin(suspect_unchecked_tables(self.context, &self.tables_with_stored_columns())).await?;
        }
        Ok(())
    }
}
