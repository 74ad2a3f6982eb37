//! A snapshot of a MySQL source that may not be locked.
//!
//! What is in `gtid_executed` before the snapshot is opened is in it: the server adds a transaction after its engine has
//! committed it. What is in it is in the binlog before the end that is asked for afterwards: there the server writes it first.
//! In between the snapshot may stand anywhere; mostly there is nothing in between.
use dm_binlog::{BinlogLocation, Flavor, GtidSet};
use dm_proto::error::{Code, Scope};
use dm_schema::{TableModel, TableName};
use mysql_async::Conn;
use tracing::info;

use super::{
    before::Before,
    deadline::{ANSWER, within},
    families::family,
    job::Load,
    note::NotedTable,
    other_writers::replaceable,
    session::{begin, mysql_position},
    snapshot::Snapshot,
    table::LoadTable,
};
use crate::{
    context::{SubtaskContext, foreign_key_checks},
    failure::{Failure, Next},
    rules::Rules,
    source::{self, logged},
};

/// So often the snapshot is opened, until nothing lies in between.
const ATTEMPTS: usize = 20;
const GRANT: &str = "Please grant LOCK TABLES, or RELOAD, on the source to the account of the source configuration, then execute `resume-task`.";

/// Opens it on `conn`.
pub async fn open(context: &SubtaskContext, mut conn: Conn) -> Result<Snapshot, Failure> {
    let mut asker = source::connect(&context.source).await?;
    let mut between = 0;
    for attempt in 1..=ATTEMPTS {
        let opening = async {
            let before = mysql_position(&mut asker).await?;
            begin(&mut conn).await?;
            Ok((before, mysql_position(&mut asker).await?))
        };
        let (before, after) = within("open the snapshot", ANSWER, opening).await?;
        let set = GtidSet::parse(Flavor::MySql, &before.gtids)
            .map_err(|e| Failure::new(Code::GtidUnparseable, "the source's GTIDs").cause(e))?;
        let logged = logged(&context.source, &context.identity, set, &after.position).await?;
        between = logged.transactions;
        // A definition from one side of a DDL would not fit rows from the other.
        if logged.definitions || (between > 0 && attempt < ATTEMPTS / 2) {
            continue;
        }
        // How it ends changes nothing.
        drop(asker.disconnect().await);
        let exact = between == 0;
        info!(attempt, between, "the source can't be locked: a snapshot without a lock");
        return Ok(Snapshot {
            conn,
            more: Vec::new(),
            // A transaction may have come between a position and its GTIDs: with the later one nothing is behind it.
            at: BinlogLocation { gtids: before.gtids, ..after.clone() },
            until: (!exact).then(|| BinlogLocation { gtids: logged.gtids.to_string(), ..after }),
            method: match exact {
                true => "no lock, nothing was committed meanwhile",
                false => "no lock, the stream writes again what was committed meanwhile",
            },
            before: Before::default(),
        });
    }
    Err(Failure::new(
        Code::DumpLockRefused,
        format!("tables of the source are altered all the time, and it can't be locked for a snapshot ({between} transactions in the last attempt)"),
    )
    .scope(Scope::Upstream)
    .next(Next::Retry)
    .workaround(GRANT))
}

impl Load<'_> {
    /// Whether changes of a table may be written again over what a snapshot without an exact position has of it.
    pub(super) fn may_repeat(
        &self,
        rules: &Rules,
        table: &LoadTable,
        noted: &NotedTable,
        there: Option<&TableModel>,
        whole_rows: bool,
    ) -> Result<(), Failure> {
        let (source, of) = (&table.source, (&table.source, &table.model));
        let at_target = (noted.may_repeat(), noted.made);
        let Some(why) = self.unrepeatable(rules, of, at_target, there, whole_rows) else { return Ok(()) };
        Err(Failure::new(
            Code::DumpLockRefused,
            format!("{source} needs a snapshot with an exact position ({why}), and the source can't be locked for one"),
        )
        .scope(Scope::Upstream)
        .workaround(GRANT))
    }

    /// Why changes of a table can't be written again over what has them already. `alone`: nothing but its rows is in the target's table,
    /// which the load has `made`.
    pub(super) fn unrepeatable(
        &self,
        rules: &Rules,
        (source, model): (&TableName, &TableModel),
        (alone, made): (bool, bool),
        there: Option<&TableModel>,
        whole_rows: bool,
    ) -> Option<&'static str> {
        let made = made || there.is_none();
        let keys_are_logged =
            self.context.identity.logs_cascades() && !foreign_key_checks(&self.context.subtask);
        Some(if !whole_rows {
            "binlog_row_image or binlog_row_value_options leaves out parts of rows"
        } else if model.identity_key().is_none() {
            "it has no key by which a row is found again"
        } else if !alone || !rules.keeps_all_rows(source) {
            "its table at the target may have other rows, or not all of its rows are migrated"
        } else if !replaceable(model, there.unwrap_or(model), made) {
            "its keys differ at the target"
        } else if !keys_are_logged && family(model, source).len() > 1 {
            "foreign keys link it to other tables"
        } else {
            return None;
        })
    }
}
