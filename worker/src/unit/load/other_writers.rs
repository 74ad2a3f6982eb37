//! Whether a table of the target holds nothing but one source table's rows: only then may it be emptied, or written with
//! REPLACE.
use std::collections::HashMap;

use dm_proto::error::Scope;
use dm_schema::{Key, KeyPart, TableModel, TableName};

use super::deadline::{ANSWER, within};
use crate::{
    catalog::Ask as _,
    context::SubtaskContext,
    failure::{Failure, from_mysql},
    rules::Rules,
};

/// Who may write to the target's tables, as far as rules tell.
pub struct OtherWriters {
    others: Vec<Rules>,
    /// The source's tables that are migrated, by their name at the target in lower case.
    own: HashMap<TableName, Vec<TableName>>,
}

impl OtherWriters {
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
    let asking = async {
        context.reading.clone().rows(sql).await.map_err(|e| from_mysql(&e, Scope::Downstream, doing))
    };
    let found: Vec<(String, String)> =
        within(doing, ANSWER, asking).await.map_err(|f| f.scope(Scope::Downstream))?;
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
        && target.columns.iter().all(|c| c.is_generated() || source.column(&c.name).is_some())
        && target.unique_keys().all(is_at_source)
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
