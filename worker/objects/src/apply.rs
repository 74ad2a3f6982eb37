//! Creates, replaces and drops objects on the target.
use std::collections::{BTreeMap, BTreeSet};

use dm_dial::Query as _;
use dm_proto::{
    config::{ObjectGroup, SourceConfig, SubtaskConfig},
    error::Scope,
};
use dm_schema::TableName;
use dm_worker_db::{failure::Failure, problem::Problem, server::ServerInfo, source};
use mysql_async::{Conn, Error};
use tracing::info;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    compare::Comparison,
    definition::ObjectKey,
    kind::ObjectKind,
    lost_clauses::compare_headers,
    need::{Need, PendingWrite},
    pipeline::run_scripts,
    privileges::unreadable_object_problem,
    problem::{OBJECTS, Rejection, from_failure, untranslatable_problem},
    read::{list_objects, show_definitions},
    records::{Record, create_table, delete_record, store_records},
    replace::{drop_object, replace_object},
    routes::{dotted_names, folded},
    server::{TARGET_ERROR, TARGET_TIMEOUT, connect_target},
    source_objects::SourceObjects,
};
use crate::accounts::copy_accounts;

pub(crate) const WRITE_ERROR: &str = "cannot update the views and stored programs of the target";
/// `lock_wait_timeout` is short, because a waiting DDL statement blocks the object's other users. With `wait_timeout`,
/// the server closes the session of a frozen worker, and so releases its lock.
const SESSION_SQL: &str = "SET SESSION lock_wait_timeout = 2, wait_timeout = 120";
const LOCK_TIMEOUT_SECONDS: u32 = 150;
const WRITES_PER_BATCH: usize = 64;

/// What the objects need at one point of a reconciliation, and the problems that are known by then.
pub(crate) struct Reconciliation {
    pub comparison: Comparison,
    pub problems: Vec<Problem>,
}

/// The only session that may change the objects of a task on its target.
pub(crate) struct ObjectWriter<'a> {
    config: &'a SourceConfig,
    subtask: &'a SubtaskConfig,
    source: Conn,
    pub target: Conn,
}

impl<'a> ObjectWriter<'a> {
    /// Connects, and waits for the writers of the task's other sources and of its cutover. The source is read
    /// only under this lock, so an earlier definition never overwrites a later one.
    pub(crate) async fn open(config: &'a SourceConfig, subtask: &'a SubtaskConfig) -> Result<Self, Failure> {
        let mut target = connect_target(subtask).await?;

        let id = xxh3_64(format!("{}\0{}", subtask.meta_schema, subtask.task).as_bytes());
        let locking = async {
            target.query_drop(SESSION_SQL).await?;
            let sql = format!("SELECT GET_LOCK('raft-dm objects {id:016x}', {LOCK_TIMEOUT_SECONDS})");
            match target.query_first::<Option<u8>, _>(sql).await?.flatten() {
                Some(1) => Ok(()),
                _ => Err(Error::Other("another worker of the task is still updating them".into())),
            }
        };
        TARGET_TIMEOUT.query(WRITE_ERROR, locking).await?;

        Ok(Self { config, subtask, source: source::connect(config).await?, target })
    }

    /// Makes the accounts and the objects of `groups` current, except for triggers. Returns what the objects
    /// need afterwards, and the problems that remain.
    pub(crate) async fn reconcile(
        &mut self,
        groups: &BTreeSet<ObjectGroup>,
    ) -> Result<Reconciliation, Failure> {
        let compared = self.compare(groups).await?;
        Box::pin(self.apply(compared, groups)).await
    }

    /// The first half of [`Self::reconcile`]: copies the accounts, and only reads the other objects.
    pub(crate) async fn compare(
        &mut self,
        groups: &BTreeSet<ObjectGroup>,
    ) -> Result<Reconciliation, Failure> {
        let account_problems = Box::pin(self.copy_accounts()).await?;
        let comparison =
            Box::pin(Comparison::read(&mut self.source, &mut self.target, self.subtask, groups)).await?;
        Ok(Reconciliation { comparison, problems: account_problems })
    }

    /// The second half of [`Self::reconcile`].
    pub(crate) async fn apply(
        &mut self,
        compared: Reconciliation,
        groups: &BTreeSet<ObjectGroup>,
    ) -> Result<Reconciliation, Failure> {
        let Reconciliation { mut comparison, problems: mut account_problems } = compared;

        let mut problems =
            TARGET_TIMEOUT.query(WRITE_ERROR, Box::pin(self.drop_obsolete(&comparison))).await?;
        let mut results = Box::pin(self.write_all(&comparison, groups)).await?;
        if results.values().any(|need| matches!(need, Need::Nothing(_))) {
            // A grant on a view or a routine needs its object, so the accounts are copied again after objects were
            // created.
            account_problems = Box::pin(self.copy_accounts()).await?;
        }

        for object in &mut comparison.objects {
            if let Some(need) = results.remove(&object.key) {
                object.need = need;
                // The write has replaced the stored record.
                comparison.records.remove(&object.key);
            }
        }
        TARGET_TIMEOUT.query(WRITE_ERROR, self.record_current(&comparison)).await?;

        problems.extend(comparison.missing_definers());
        problems.extend(account_problems);
        problems.extend(comparison.problems(self.subtask));
        Ok(Reconciliation { comparison, problems })
    }

    /// Copies the accounts if the task selects them. Their failure does not hold up the other objects.
    async fn copy_accounts(&mut self) -> Result<Vec<Problem>, Failure> {
        if !self.subtask.objects.contains(&ObjectGroup::Accounts) {
            return Ok(Vec::new());
        }
        let definers = SourceObjects::definers(&mut self.source, self.subtask).await?;
        let copied = copy_accounts(self.config, self.subtask, &definers).await;
        Ok(copied.unwrap_or_else(|failure| vec![from_failure(&failure)]))
    }

    async fn drop_obsolete(&mut self, comparison: &Comparison) -> mysql_async::Result<Vec<Problem>> {
        let mut kept = BTreeMap::new();
        for key in comparison.obsolete.iter().rev() {
            if let Some(rejection) = Rejection::of(drop_object(&mut self.target, key).await)? {
                let message =
                    format!("cannot drop {key}, which the source no longer has: {}", rejection.message);
                let problem = Problem::blocker(OBJECTS, message, "Drop it on the target.");
                kept.insert(key, problem.with_statements([key.drop_sql()]));
            }
        }

        for key in &comparison.obsolete_records {
            if !kept.contains_key(key) {
                delete_record(&mut self.target, self.subtask, key).await?;
            }
        }
        Ok(kept.into_values().collect())
    }

    /// Creates or replaces the objects that need it, and returns what each of them needs afterwards.
    async fn write_all(
        &mut self,
        comparison: &Comparison,
        groups: &BTreeSet<ObjectGroup>,
    ) -> Result<BTreeMap<ObjectKey, Need>, Failure> {
        let mut writes = in_dependency_order(comparison.writes());
        writes.retain(|write| write.wanted.key.kind != ObjectKind::Trigger);
        let mut results = BTreeMap::new();
        if writes.is_empty() {
            return Ok(results);
        }

        if comparison.records.is_empty() {
            TARGET_TIMEOUT.query(WRITE_ERROR, create_table(&mut self.target, self.subtask)).await?;
        }
        let mut records = Vec::new();
        for batch in writes.chunks(WRITES_PER_BATCH) {
            records.extend(
                TARGET_TIMEOUT.query(WRITE_ERROR, Box::pin(self.write(batch, &comparison.target))).await?,
            );
        }

        let mut written = BTreeMap::new();
        for (write, record) in writes.into_iter().zip(records) {
            let key = record.key.clone();
            let write = PendingWrite { record, ..write.clone() };
            if write.record.rejection.is_some() {
                results.insert(key, Need::Write(Box::new(write)));
            } else {
                written.insert(key, write);
            }
        }

        // Views must be read without a default database, and the writing session cannot return to having none, so a new
        // connection reads the objects back.
        let mut reader = connect_target(self.subtask).await?;
        let reading = Box::pin(Self::read_back(&mut reader, comparison, groups, written));
        let verified = TARGET_TIMEOUT.query(TARGET_ERROR, reading).await?;

        // Later comparisons must know that these copies have lost a clause, so their records are stored with that
        // rejection.
        let mut incomplete = Vec::new();
        for (_, need) in &verified {
            if let Need::Write(write) = need {
                incomplete.push(write.record.clone());
            }
        }
        TARGET_TIMEOUT.query(WRITE_ERROR, store_records(&mut self.target, self.subtask, &incomplete)).await?;
        results.extend(verified);
        Ok(results)
    }

    /// Creates or replaces objects in order, and returns their records.
    async fn write(
        &mut self,
        writes: &[&PendingWrite],
        server: &ServerInfo,
    ) -> mysql_async::Result<Vec<Record>> {
        let claim = |write: &&PendingWrite| Record {
            target_hash: String::new(),
            rejection: None,
            ..write.record.clone()
        };
        let is_new = |write: &PendingWrite| write.record.target_hash.is_empty();

        // The records are stored first, so that an object is known as the task's after a crash. A record with a
        // rejection is left as it is, so that the rejection stays visible during the retry.
        let claims =
            Vec::from_iter(writes.iter().filter(|write| write.record.rejection.is_none()).map(claim));
        store_records(&mut self.target, self.subtask, &claims).await?;

        // Consecutive new objects share their requests. An object that exists is replaced on its own.
        let mut rejections = Vec::new();
        let mut rest = writes;
        while let Some(first) = rest.first() {
            let new = rest.iter().take_while(|write| is_new(write)).map(|write| write.wanted.script(server));
            let scripts = new.collect::<mysql_async::Result<Vec<_>>>()?;
            if scripts.is_empty() {
                rejections.push(Rejection::of(
                    Box::pin(replace_object(&mut self.target, server, &first.wanted)).await,
                )?);
            }
            let errors = run_scripts(&mut self.target, &scripts, |_| false).await?;
            rejections.extend(errors.into_iter().map(|error| error.map(Rejection::from)));
            rest = &writes[rejections.len()..];
        }

        let mut records = Vec::new();
        let mut changed = Vec::new();
        for (write, rejection) in writes.iter().zip(rejections) {
            let record = if rejection.is_some() {
                Record { rejection, ..write.record.clone() }
            } else {
                info!(object = %write.wanted.key, "created an object on the target");
                claim(write)
            };
            if record.rejection != write.record.rejection {
                changed.push(record.clone());
            }
            records.push(record);
        }
        store_records(&mut self.target, self.subtask, &changed).await?;
        Ok(records)
    }

    /// Completes the records of new objects with the definitions that the target prints, and verifies their headers.
    async fn read_back(
        reader: &mut Conn,
        comparison: &Comparison,
        groups: &BTreeSet<ObjectGroup>,
        mut written: BTreeMap<ObjectKey, PendingWrite>,
    ) -> mysql_async::Result<Vec<(ObjectKey, Need)>> {
        let schemas = written.keys().map(|key| key.name.schema.clone()).collect();
        let mut listed = list_objects(reader, groups, &schemas).await?;
        listed.retain(|object| written.contains_key(&object.key));

        let mut results = Vec::new();
        for (object, shown) in show_definitions(reader, listed).await? {
            let Some(mut write) = written.remove(&object.key) else { continue };
            let need = match shown {
                Ok(actual) => {
                    write.record.target_hash = actual.fingerprint();
                    write.record.rejection = compare_headers(&write.wanted, &actual);
                    if write.record.rejection.is_some() {
                        Need::Write(Box::new(write))
                    } else {
                        Need::Nothing(write.record)
                    }
                }
                Err(reason) => Need::Access(unreadable_object_problem(
                    &comparison.target,
                    Scope::Downstream,
                    &object.key,
                    &reason,
                )),
            };
            results.push((object.key, need));
        }

        for key in written.into_keys() {
            let problem = untranslatable_problem(
                &key,
                "the target dropped it at once, as it does with an expired event",
            );
            results.push((key, Need::Attention(problem)));
        }
        Ok(results)
    }

    /// Records the objects that are current. This adopts an equal object that the target already had.
    async fn record_current(&mut self, comparison: &Comparison) -> mysql_async::Result<()> {
        let mut records = Vec::new();
        for object in &comparison.objects {
            if let Need::Nothing(record) | Need::Substitute(record) = &object.need
                && object.key.kind != ObjectKind::Trigger
                && comparison.records.get(&object.key) != Some(record)
            {
                records.push(record.clone());
            }
        }

        if comparison.records.is_empty() && !records.is_empty() {
            create_table(&mut self.target, self.subtask).await?;
        }
        store_records(&mut self.target, self.subtask, &records).await
    }
}

/// Puts each view after the views that it selects from. Routines are already first,
/// and a server resolves their names only when they run.
pub(crate) fn in_dependency_order(writes: Vec<&PendingWrite>) -> Vec<&PendingWrite> {
    let mut ordered = Vec::new();
    let mut views = Vec::new();
    for write in writes {
        match write.wanted.key.kind {
            ObjectKind::View => views.push((write, selected_names(write))),
            _ => ordered.push(write),
        }
    }

    while !views.is_empty() {
        let waiting: BTreeSet<TableName> = views
            .iter()
            .map(|(view, _)| folded(&view.wanted.key.name.schema, &view.wanted.key.name.table))
            .collect();
        // An alias can look like a reference to another view, and so like a cycle. All remaining views are then taken
        // as they are.
        let has_cycle = views.iter().all(|(_, names)| !names.is_disjoint(&waiting));
        ordered.extend(
            views.extract_if(.., |(_, names)| has_cycle || names.is_disjoint(&waiting)).map(|(view, _)| view),
        );
    }
    ordered
}

fn selected_names(view: &PendingWrite) -> BTreeSet<TableName> {
    let names = dotted_names(&view.wanted.tokens()).into_iter().filter(|name| name.parts.len() == 2);
    names.map(|name| folded(&name.parts[0], &name.parts[1])).collect()
}
