//! The target refuses a row, for it has one with its key. Whether that is the same row decides what a person does.
use std::time::Duration;

use dm_binlog::{BinlogPosition, Decoder, Event};
use dm_proto::error::Code;
use dm_replication::StartAt;

use super::{
    ends::{End, Ends, Trouble},
    pending::{ChangeKind, RowChanged},
    stream::read,
    tables::{Answer, Tables, Way},
    transactions::assembler,
};
use crate::{
    context::SubtaskContext,
    failure::Failure,
    source::{connect_binlog, damaged, next_event},
    transaction::{Transaction, spool::Held},
};

/// Longest time that this may take: the task waits for a person anyway, but not for us.
const DEADLINE: Duration = Duration::from_secs(10);
/// Of larger transactions nothing is said.
const MOST_ROWS: usize = 1000;

/// The rows that a transaction inserts, as both ends have them now.
#[derive(Debug, Default, PartialEq, Eq)]
struct RowsAtTarget {
    same: usize,
    missing: usize,
    /// Of each row that is another one: its table, and the columns.
    others: Vec<String>,
    /// It changes rows that are there, too, or some that can't be compared.
    more: bool,
}

/// Says in the failure how the rows of its transaction stand at the target, as far as that can be found out.
pub async fn explained(context: &SubtaskContext, failure: Failure) -> Failure {
    let Some(at) = failure.at.clone() else { return failure };
    let start = BinlogPosition { file: at.file, pos: at.pos };
    match tokio::time::timeout(DEADLINE, look(context, &start)).await {
        Ok(Ok(Some(there))) => there.explain(failure, context, &start),
        Ok(Ok(None)) => failure,
        Ok(Err(error)) => {
            tracing::info!(%error, "the refused rows can't be compared");
            failure
        }
        Err(_) => failure,
    }
}

impl RowsAtTarget {
    fn explain(&self, mut failure: Failure, context: &SubtaskContext, start: &BinlogPosition) -> Failure {
        let Self { same, missing, others, more } = self;
        let (task, source) = (&context.task, &context.source_id);
        let rows = |n: usize| if n == 1 { "1 row".to_owned() } else { format!("{n} rows") };
        let given = failure.error.workaround.to_string();
        let (said, advice) = if let Some(first) = others.first() {
            let and =
                if others.len() > 1 { format!(" (and {} more)", others.len() - 1) } else { String::new() };
            (format!("the target has another row with this key: {first}{and}"), given)
        } else if *same == 0 {
            ("another row of the target has the same value in a unique key".to_owned(), given)
        } else if *missing == 0 && !more {
            let skip =
                format!("dmctl binlog skip {task} --binlog-pos {}:{} -s {source}", start.file, start.pos);
            let said = format!(
                "the target has what this transaction inserts ({}), identical to the source's",
                rows(*same)
            );
            (said, format!("`{skip}` accepts that: nothing will be missing. {given}"))
        } else {
            let said = format!(
                "the target has {} of this transaction, identical to the source's, and lacks the rest: to skip it would lose that",
                rows(*same)
            );
            let advice = "Please execute `stop-task`, set `safe-mode: true` in the `syncers` block of the task file, and start the task again: it \
                          writes over such rows then.";
            (said, format!("{advice} {given}"))
        };
        failure.error.message = format!("{}; {said}", failure.error.message);
        failure.workaround(advice)
    }
}

async fn look(context: &SubtaskContext, start: &BinlogPosition) -> Result<Option<RowsAtTarget>, Failure> {
    let mut tables = Tables::new(context, true)?;
    let Some(changes) = changes(context, start, &mut tables).await? else { return Ok(None) };
    let ends = Ends::new(context.clone());
    let mut there = RowsAtTarget::default();
    for change in changes {
        if change.kind != ChangeKind::Insert {
            there.more = true;
            continue;
        }
        let Way::Compare(comparable) = tables.way(change.row.table).await? else {
            there.more = true;
            continue;
        };
        let (mut here, mut other) = (Vec::new(), Vec::new());
        comparable.comparer.ask_source(&mut here, &change.row.condition);
        comparable.comparer.ask_target(&mut other, &change.row.condition);
        let answers = tokio::try_join!(ends.ask(End::Source, here, 1), ends.ask(End::Target, other, 1));
        let (mut here, mut other) = match answers {
            Ok(answers) => answers,
            Err(Trouble::Away(failure)) => return Err(failure),
            Err(Trouble::Refused(why)) => return Err(Failure::new(Code::DatabaseQuery, why)),
        };
        match (here.pop().flatten(), other.pop().flatten()) {
            (_, None) => there.missing += 1,
            // The source has deleted it since: what it was is not known here.
            (None, Some(_)) => return Ok(None),
            (Some(here), Some(other)) => match comparable.comparer.differing(&here, &other).as_slice() {
                [] => there.same += 1,
                columns => {
                    there.others.push(format!("{} differs in `{}`", comparable.target, columns.join("`, `")))
                }
            },
        }
    }
    Ok(Some(there))
}

/// What the transaction changes that begins there; `None` where that is too much.
async fn changes(
    context: &SubtaskContext,
    start: &BinlogPosition,
    tables: &mut Tables,
) -> Result<Option<Vec<RowChanged>>, Failure> {
    let transaction = transaction(context, start).await?;
    let broken = |e| damaged(transaction.end.text(), e);
    let mut changes = Vec::new();
    let mut events = transaction.events.read()?;
    while let Some(held) = events.advance()? {
        let Held::Rows(held) = held else { continue };
        let rows = held.read().map_err(broken)?;
        match tables.rows(&rows.table).await? {
            Answer::Rows(table, finder)
                if read(&rows, table, &finder, &mut changes).map_err(broken)? == 0 => {}
            _ => return Ok(None),
        }
        if changes.len() > MOST_ROWS {
            return Ok(None);
        }
    }
    Ok(Some(changes))
}

async fn transaction(context: &SubtaskContext, start: &BinlogPosition) -> Result<Transaction, Failure> {
    let mut assembler = assembler(context, start.clone())?;
    let mut decoder = Decoder::new(context.identity.flavor);
    let at = StartAt::at_or_before(start.clone());
    let mut client = connect_binlog(&context.source, &context.identity, at).await?;
    loop {
        let raw = next_event(&mut client).await?;
        let (header, event) = decoder.decode(&raw).map_err(|e| damaged(assembler.position().text(), e))?;
        if matches!(event, Event::Heartbeat(_)) {
            return Err(Failure::new(Code::BinlogRead, "the transaction is not there any more"));
        }
        if let Some(transaction) = assembler.step(&mut decoder, &header, &event, &raw)? {
            client.close().await;
            return Ok(transaction);
        }
    }
}
