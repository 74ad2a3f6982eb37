//! Whether a table of the target holds nothing but one source table's rows: only then may it be emptied, or written with
//! REPLACE.
use std::{collections::HashMap, time::Duration};

use dm_proto::error::{Code, Scope};
use dm_schema::{Dialect, Difference, Key, KeyPart, TableModel, TableName};
use mysql_async::Conn;

use super::{manifest::ManifestTable, plan::LoadTable};
use crate::{
    catalog::{self, Occupancy},
    connection::{Ask as _, QueryTimeout},
    context::{SubtaskContext, foreign_key_checks},
    failure::Failure,
    rules::Rules,
    scan::{GRANT_LOCK_WORKAROUND, parse_definition},
    target::TargetDefinitions,
    translation::as_made,
};

const TARGET_QUERY_TIMEOUT: QueryTimeout =
    QueryTimeout::target(Duration::from_secs(30)).with_code(Code::LoadFailed);
/// The timeout for a query about all tables of the load on the target.
pub const TARGET_SCAN_TIMEOUT: QueryTimeout =
    QueryTimeout::target(Duration::from_secs(600)).with_code(Code::LoadFailed);

/// Checks whether a target table exists and contains rows.
pub async fn target_occupancy(conn: &mut Conn, table: &TableName) -> Result<Occupancy, Failure> {
    let message = format!("cannot check whether table {table} is empty on the target");
    TARGET_QUERY_TIMEOUT.query(&message, catalog::table_occupancy(conn, &table.quoted())).await
}

/// Checks for each target table whether it exists and contains rows. The results are in the order of `tables`.
pub async fn target_occupancies(
    context: &SubtaskContext,
    tables: &[&TableName],
) -> Result<Vec<Occupancy>, Failure> {
    let message = "cannot check which tables are empty on the target";
    TARGET_SCAN_TIMEOUT.query(message, catalog::table_occupancies(&mut context.reading.clone(), tables)).await
}

/// Who may write to the target's tables, as far as rules tell.
pub struct TargetWriters {
    others: Vec<Rules>,
    /// The source's tables that are migrated, by their name at the target in lower case.
    own: HashMap<TableName, Vec<TableName>>,
}

impl TargetWriters {
    /// `migrated`: the source's tables, each with its name at the target.
    pub fn new(context: &SubtaskContext, migrated: Vec<(TableName, TableName)>) -> Result<Self, Failure> {
        let mut own: HashMap<_, Vec<_>> = HashMap::new();
        for (source, target) in migrated {
            own.entry(folded(&target)).or_default().push(source);
        }
        Ok(Self { others: context.others.iter().map(Rules::new).collect::<Result<_, _>>()?, own })
    }

    /// Nobody but this source table can write there.
    pub fn only(&self, source: &TableName, target: &TableName) -> bool {
        !self.others.iter().any(|rules| rules.may_feed(target))
            && self.own.get(&folded(target)).is_none_or(|own| own.iter().all(|name| name == source))
    }
}

fn folded(name: &TableName) -> TableName {
    TableName::new(name.schema.to_ascii_lowercase(), name.table.to_ascii_lowercase())
}

/// Sources that have worked at the task and are none of its any more, each with its last life: where they wrote is not
/// known.
pub async fn former_sources(context: &SubtaskContext) -> Result<Vec<String>, Failure> {
    let doing = "look which sources have worked at the task";
    let lanes = TableName::new(context.subtask.meta_schema.as_str(), format!("{}_lane", context.task));
    let sql = format!(
        "SELECT source_id, CONCAT_WS(' ', source_id, epoch, attempt) FROM {} WHERE lane = -1 ORDER BY source_id",
        lanes.quoted()
    );
    let found: Vec<(String, String)> =
        TARGET_QUERY_TIMEOUT.query(doing, context.reading.clone().rows(sql)).await?;
    let known = |id: &str| id == context.source_id || context.others.iter().any(|o| o.source_id == id);
    Ok(found.into_iter().filter(|(id, _)| !known(id)).map(|(_, life)| life).collect())
}

/// Whether a row that is written with REPLACE can only take the place of itself, or of rows that have changed at the source
/// since: both ends know which row is meant, the source's rows are whole at the target, and what is unique there is so at the
/// source. `made`: the target's table is the load's translation of the source's.
pub fn replaceable(source: &TableModel, target: &TableModel, made: bool) -> bool {
    let same_values = |name: &str| {
        made || source.column(name).zip(target.column(name)).is_some_and(|(a, b)| {
            !a.is_generated() && !b.is_generated() && a.charset == b.charset && a.collation == b.collation
        })
    };
    let same_part = |(a, b): (&KeyPart, &KeyPart)| match (&a.column, &b.column) {
        (Some(a_name), Some(b_name)) => {
            a_name.eq_ignore_ascii_case(b_name) && a.prefix == b.prefix && same_values(a_name)
        }
        _ => made && a == b,
    };
    let is_at_source = |key: &Key| {
        let same =
            |own: &Key| own.parts.len() == key.parts.len() && own.parts.iter().zip(&key.parts).all(same_part);
        source.unique_keys().any(same)
    };
    source.identity_key().is_some()
        && target.identity_key().is_some()
        && !source.diff(target).iter().any(|d| matches!(d, Difference::ColumnAdded(c) if !c.is_generated()))
        && target.unique_keys().all(is_at_source)
}

/// What is asked for many tables.
pub struct ExistingRows<'a> {
    rules: &'a Rules,
    dialect: Dialect,
    /// Sources that are none of the task's any more may have written anywhere.
    strangers: bool,
}

impl<'a> ExistingRows<'a> {
    pub fn new(rules: &'a Rules, dialect: Dialect, strangers: &[String]) -> Self {
        Self { rules, dialect, strangers: !strangers.is_empty() }
    }

    /// Whether a row of the table, which alone feeds the target's, can only take the place of itself there.
    pub async fn give_way(&self, table: &LoadTable, there: &mut TargetDefinitions) -> Result<bool, Failure> {
        if self.strangers {
            return Ok(false);
        }
        let Some(found) = there.model(&table.target).await? else { return Ok(false) };
        let made =
            as_made(&table.definition.create, &table.source, &table.target, self.rules, &self.dialect)?;
        Ok(replaceable(&parse_definition(&made, &table.target)?, &found, false))
    }
}

/// Whether changes of a table may be written again over what a snapshot without an exact position has of it.
pub fn check_replayable(
    context: &SubtaskContext,
    rules: &Rules,
    table: &LoadTable,
    noted: &ManifestTable,
    there: Option<&TableModel>,
    whole_rows: bool,
) -> Result<(), Failure> {
    let (source, of) = (&table.source, (&table.source, table.model()));
    let at_target = (noted.may_repeat(), noted.made);
    let Some(why) = unrepeatable(context, rules, of, at_target, there, whole_rows) else { return Ok(()) };
    Err(Failure::new(
        Code::DumpLockRefused,
        format!(
            "{source} needs a snapshot with an exact position ({why}), and the source can't be locked for one"
        ),
    )
    .scope(Scope::Upstream)
    .workaround(GRANT_LOCK_WORKAROUND))
}

/// Why changes of a table can't be written again over what has them already. `alone`: nothing but its rows is in the target's table,
/// which the load has `made`.
pub fn unrepeatable(
    context: &SubtaskContext,
    rules: &Rules,
    (source, model): (&TableName, &TableModel),
    (alone, made): (bool, bool),
    there: Option<&TableModel>,
    whole_rows: bool,
) -> Option<&'static str> {
    let made = made || there.is_none();
    let keys_are_logged = context.identity.logs_cascades() && !foreign_key_checks(&context.subtask);
    Some(if !whole_rows {
        "binlog_row_image or binlog_row_value_options leaves out parts of rows"
    } else if model.identity_key().is_none() {
        "it has no key by which a row is found again"
    } else if !alone || !rules.keeps_all_rows(source) {
        "its table at the target may have other rows, or not all of its rows are migrated"
    } else if !replaceable(model, there.unwrap_or(model), made) {
        "its keys differ at the target"
    } else if !keys_are_logged && !model.foreign_keys.is_empty() {
        "foreign keys link it to other tables"
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use dm_schema::{SqlMode, TableDefaults};

    #[test]
    fn only_what_is_unique_at_both_ends_is_replaced() {
        let model = |columns: &str| {
            let create = format!("CREATE TABLE t ({columns}) DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin");
            TableModel::parse_create(&create, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
        };
        let source = model("id int PRIMARY KEY, u varchar(9) UNIQUE, v int");
        let able = |columns: &str, made| replaceable(&source, &model(columns), made);
        assert!(able("id int PRIMARY KEY, u varchar(9) UNIQUE, v int", false));
        assert!(able("id int PRIMARY KEY, u varchar(9), v int, KEY (v)", false));
        assert!(
            !able("id int PRIMARY KEY, u varchar(9) UNIQUE, v int UNIQUE", false),
            "a key of the target alone"
        );
        assert!(
            !able("id int PRIMARY KEY, u varchar(9), v int, UNIQUE (u(3))", false),
            "a part of the value"
        );
        assert!(
            !able("id int PRIMARY KEY, u varchar(9), v int, x int", false),
            "a column of the target alone"
        );
        assert!(!able("id int, u varchar(9) UNIQUE, v int", false), "no key that tells rows apart");
        let blind = "id int PRIMARY KEY, u varchar(9) COLLATE utf8mb4_general_ci UNIQUE, v int";
        assert!(!able(blind, false), "values that are equal at the target alone");
        assert!(able(blind, true), "the load has translated the collation");
        assert!(!able("id int PRIMARY KEY, u varchar(9), v int UNIQUE", true), "made since by a person");
    }
}
