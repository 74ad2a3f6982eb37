//! Pre-check of MariaDB's sequences, which no other target has.
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_target::Profile;
use mysql_async::Conn;

use super::Items;
use crate::{
    catalog,
    failure::{Failure, from_mysql},
    rules::Rules,
};

const NAME: &str = "sequences";

/// Sequences, and tables that take values from them, go to a MariaDB target only.
pub async fn check(
    rules: &Rules,
    source: &mut Conn,
    (target, profile): (&mut Conn, &Profile),
    items: &mut Items,
) {
    if profile.mariadb {
        return items.pass(NAME);
    }
    match left(rules, source, target).await {
        Ok((sequences, tables)) if sequences.is_empty() && tables.is_empty() => items.pass(NAME),
        Ok((sequences, tables)) => {
            let mut what = Vec::new();
            if !sequences.is_empty() {
                what.push(format!("it has no sequences, and the source has {}", sequences.join(", ")));
            }
            if !tables.is_empty() {
                what.push(format!("columns of {} take their values from sequences", tables.join(", ")));
            }
            let failure = Failure::new(Code::CheckFailed, format!("the target is no MariaDB: {}", what.join("; ")))
                .scope(Scope::Downstream)
                .workaround(
                    "Please name the sequences under `ignore-tables` of the task's block-allow-list, and create such tables at the \
                     target without these defaults: rows bring their values.",
                );
            items.fail(NAME, &failure);
        }
        Err(failure) => items.fail(NAME, &failure),
    }
}

/// Sequences and tables that pass the rules and that the target can't have.
async fn left(
    rules: &Rules,
    source: &mut Conn,
    target: &mut Conn,
) -> Result<(Vec<String>, Vec<String>), Failure> {
    let up = |e: mysql_async::Error| from_mysql(&e, Scope::Upstream, "fail to list the source's sequences");
    let down = |e: mysql_async::Error| from_mysql(&e, Scope::Downstream, "fail to read the target's tables");
    let mariadb = |version: Option<String>| version.is_some_and(|v| v.to_lowercase().contains("mariadb"));
    if !mariadb(source.query_first("SELECT VERSION()").await.map_err(up)?)
        || mariadb(target.query_first("SELECT VERSION()").await.map_err(down)?)
    {
        return Ok((Vec::new(), Vec::new()));
    }
    let mut sequences = Vec::new();
    for name in catalog::list_sequences(source).await.map_err(up)? {
        if rules.target_of(&name)?.is_some() {
            sequences.push(name.to_string());
        }
    }
    let there = catalog::list_all_tables(target).await.map_err(down)?;
    let mut tables = Vec::new();
    for name in catalog::list_tables_using_sequences(source).await.map_err(up)? {
        let to = rules.target_of(&name)?;
        if to.is_some_and(|to| !there.contains(&to)) {
            tables.push(name.to_string());
        }
    }
    Ok((sequences, tables))
}
