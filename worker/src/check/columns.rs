//! Pre-checks of the columns: whether the target's can hold what the source's may.
use std::time::Duration;

use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_proto::{
    config::{SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::{
    SqlMode, TableDefaults, TableModel, TableName, TypeKind, becomes_innodb, extract_misfits,
    has_unchecked_generated_columns, misfits, narrower,
};
use dm_target::Profile;
use mysql_async::Conn;
use tokio::time::Instant;

use super::Items;
use crate::{
    catalog::{self, definition_from_result, show_create_table_sql},
    failure::{Failure, from_mysql, server_role},
    rules::Rules,
    translation::{no_extract_target, unfit},
};

const ITEM: &str = "target_columns";
/// Tables that are compared at most; the others are compared at their first row.
const MOST_TABLES: usize = 1000;
/// After so long no further table is compared: a slow link must not use up the deadline of the whole check.
const LONGEST: Duration = Duration::from_secs(10);
/// Lines of one message.
const MOST_LINES: usize = 20;

/// What is at one end.
struct Server {
    flavor: Flavor,
    version: Vec<u32>,
}

/// Compares each table with the one at the target; for one that is not there, says what could not be created. A task
/// that goes on from its checkpoint may still have to read the statement that made the difference.
pub async fn check(
    subtask: &SubtaskConfig,
    goes_on: bool,
    rules: &Rules,
    pairs: &[(TableName, TableName)],
    source: &mut Conn,
    target: (&mut Conn, &Profile),
    items: &mut Items,
) {
    if let Err(failure) = compare(subtask, goes_on, rules, pairs, source, target, items).await {
        items.fail(ITEM, &failure);
    }
}

async fn compare(
    subtask: &SubtaskConfig,
    goes_on: bool,
    rules: &Rules,
    pairs: &[(TableName, TableName)],
    source: &mut Conn,
    (target, profile): (&mut Conn, &Profile),
    items: &mut Items,
) -> Result<(), Failure> {
    let at = match profile.version.as_str() {
        "" => Server::look(target, Scope::Downstream).await?,
        version => Server::of(version),
    };
    let from = Server::look(source, Scope::Upstream).await?.flavor;
    let mut unchecked = Vec::new();
    let (mut bad, mut lost, mut keyless) = (Vec::new(), Vec::new(), Vec::new());
    let mut narrow = Vec::new();
    let (mut plain, mut counted, mut joined) = (Vec::new(), Vec::new(), Vec::new());
    let (begun, mut compared) = (Instant::now(), 0);
    let targets: Vec<&TableName> = pairs.iter().take(MOST_TABLES).map(|(_, to)| to).collect();
    let there = catalog::query_each_table(target, &targets, show_create_table_sql).await;
    let there = there.map_err(|e| {
        from_mysql(&e, Scope::Downstream, "fail to read the definitions of the target's tables")
    })?;
    for ((name, to), there) in pairs.iter().zip(there) {
        if begun.elapsed() > LONGEST {
            break;
        }
        compared += 1;
        let extracted = rules.extracted(name)?;
        let Some((model, create)) = with_text(source, name, Scope::Upstream).await? else { continue };
        if let Some(why) = unfit(&model) {
            let refused = if subtask.task_mode == TaskMode::Incremental { &mut lost } else { &mut bad };
            refused.push(format!("{name} can't be replicated: {why}"));
            continue;
        }
        if model.identity_key().is_none() {
            keyless.push(name.to_string());
        }
        if has_unchecked_generated_columns(&model) {
            unchecked.push(name.to_string());
        }
        if let Some(engine) = model.engine.as_deref().filter(|engine| becomes_innodb(engine)) {
            plain.push(format!("{name} ({engine})"));
        }
        if (from, at.flavor) == (Flavor::MySql, Flavor::MariaDb) && refers_by_text(&model) {
            joined.push(name.to_string());
        }
        counted.extend(model.counted_in_groups().map(|column| format!("{column} of {name}")));
        match definition_from_result(there)
            .map(|create| parsed(&create, to, Scope::Downstream))
            .transpose()?
        {
            Some(other) => {
                let other = other.renamed(to.clone());
                bad.extend(misfits(&model, &other).iter().map(ToString::to_string));
                narrow.extend(narrower(&model, &other).iter().map(ToString::to_string));
                bad.extend(extract_misfits(&model, &other, &extracted).iter().map(ToString::to_string));
            }
            None if !extracted.is_empty() => {
                bad.push(no_extract_target(name, to, &extracted).error.message.clone());
            }
            None => {
                // Without a load the table comes from the person, or with a DDL of the binlog.
                let missing = if subtask.task_mode == TaskMode::Incremental { &mut lost } else { &mut bad };
                let (refused, ignored) = super::profile::lacking(profile, &model, &create);
                missing.extend(at.lacks(&model, from, profile).into_iter().chain(refused));
                lost.extend(ignored);
                lost.extend(at.shows(&model));
            }
        }
    }
    if compared < pairs.len() {
        items.warn(
            ITEM,
            format!("only {compared} of {} tables were compared", pairs.len()),
            "Nothing needs to be done: the others are compared at their first row, where the task stops if one does not fit.",
        );
    }
    if !keyless.is_empty() {
        let tables = lines(&keyless);
        items.warn(
            "table_keys",
            format!("tables without a primary key, or a unique one of NOT NULL columns: {tables}"),
            "Nothing is lost or comes twice, but changes of such a table are applied one after another: please give large ones a key.",
        );
    }
    if !unchecked.is_empty() {
        items.warn(
            "table_keys",
            format!(
                "the target computes the stored generated columns of these tables, and without a key of ordinary columns the \
                 worker cannot compare the values with the source's: {}",
                lines(&unchecked)
            ),
            "Please add a primary key on the source, or create the tables on the target with ordinary columns in their place.",
        );
    }
    if !plain.is_empty() {
        items.warn(
            "table_engine",
            format!("tables without transactions become InnoDB at the target: {}", lines(&plain)),
            "Nothing needs to be done. While they are copied the source goes on writing to those with a key; to the others it can't \
             write until their rows are read.",
        );
    }
    if !joined.is_empty() {
        items.tell("foreign_keys", format!(
            "foreign keys on text: {}. MariaDB does not change the character set or collation of their columns, which MySQL does with \
             foreign_key_checks=0: such a statement stops the task, and says which key to drop at the target",
            lines(&joined)
        ));
    }
    if !counted.is_empty() {
        items.warn(
            "table_engine",
            format!("AUTO_INCREMENT columns count in groups, which InnoDB does not: {}", lines(&counted)),
            "All rows keep their values, and the column gets a key of its own at the target. An application that writes there gets other \
             numbers: please have it set the column itself.",
        );
    }
    if !lost.is_empty() {
        items.warn(ITEM, lines(&lost), "Please create the tables at the target by hand where that matters.");
    }
    if bad.is_empty() && !narrow.is_empty() {
        items.warn(
            ITEM,
            lines(&narrow),
            "Nothing needs to be done while all values fit: the task stops at the first one that does not, and names it. Nothing is cut.",
        );
        return Ok(());
    }
    if goes_on && !bad.is_empty() {
        items.warn(
            ITEM,
            lines(&bad),
            "Nothing needs to be done where the source was altered while the task stood still: the stream brings the same \
             change to the target. Otherwise the task stops at the table's first row.",
        );
        return Ok(());
    }
    items.expect(ITEM, bad.is_empty(), || {
        Failure::new(Code::CheckFailed, lines(&bad)).scope(Scope::Downstream).workaround(
            "Please give the columns at the target the types that they have at the source, or wider ones (ALTER TABLE ... MODIFY), or exclude the tables with block-allow-list.",
        )
    });
    Ok(())
}

/// A column of a foreign key has a character set.
fn refers_by_text(model: &TableModel) -> bool {
    let columns = model.foreign_keys.iter().flat_map(|key| &key.columns);
    columns.filter_map(|name| model.column(name)).any(|column| column.ty.kind.has_charset())
}

fn lines(all: &[String]) -> String {
    let mut text = all.iter().take(MOST_LINES).cloned().collect::<Vec<_>>().join("; ");
    if all.len() > MOST_LINES {
        text.push_str(&format!("; and {} more", all.len() - MOST_LINES));
    }
    text
}

impl Server {
    async fn look(conn: &mut Conn, scope: Scope) -> Result<Self, Failure> {
        let version: Option<String> = conn.query_first("SELECT VERSION()").await.map_err(|e| {
            from_mysql(&e, scope, format!("cannot read the version of the {}", server_role(scope)))
        })?;
        Ok(Self::of(&version.unwrap_or_default()))
    }

    fn of(version: &str) -> Self {
        let maria = version.to_lowercase().contains("mariadb");
        Self {
            flavor: if maria { Flavor::MariaDb } else { Flavor::MySql },
            version: version.split(['.', '-']).map_while(|part| part.parse().ok()).take(2).collect(),
        }
    }

    /// What of a definition of the other end it can't create.
    fn lacks(&self, model: &TableModel, from: Flavor, profile: &Profile) -> Vec<String> {
        let server = match self.flavor {
            Flavor::MySql => "MySQL",
            Flavor::MariaDb => "MariaDB",
        };
        let version = self.version.iter().map(ToString::to_string).collect::<Vec<_>>().join(".");
        let unknown = |kind: TypeKind| match (self.flavor, kind) {
            (_, TypeKind::Vector) => !profile.vectors,
            (Flavor::MySql, kind) => {
                matches!(kind, TypeKind::Uuid | TypeKind::Inet4 | TypeKind::Inet6 | TypeKind::Xml)
            }
            _ => false,
        };
        let columns = model.columns.iter().filter(|c| unknown(c.ty.kind)).map(|c| {
            let kind = format!("{:?}", c.ty.kind).to_uppercase();
            format!(
                "{server} {version} at the target has no type {kind}: column {} of {}",
                c.name, model.name
            )
        });
        // A part that is no column is an expression in MySQL, and a period WITHOUT OVERLAPS in MariaDB.
        let other = |k: &&dm_schema::Key| self.flavor != from && k.parts.iter().any(|p| p.column.is_none());
        let what = if from == Flavor::MySql { "of expressions" } else { "WITHOUT OVERLAPS" };
        let keys = model.keys.iter().filter(other).map(|k| {
            format!("{server} {version} at the target has no keys {what}: key {} of {}", k.name, model.name)
        });
        columns.chain(keys).collect()
    }

    /// What comes out differently, with the same values.
    fn shows(&self, model: &TableModel) -> Vec<String> {
        // MySQL writes the word into a comment that MariaDB skips.
        let visible =
            |c: &&dm_schema::Column| self.flavor == Flavor::MariaDb && c.invisible && !c.is_generated();
        model
            .columns
            .iter()
            .filter(visible)
            .map(|c| {
                format!("invisible column {} of {} may be visible at a MariaDB target", c.name, model.name)
            })
            .collect()
    }
}

/// The definition of a table; `None` when it is not there.
pub(super) async fn definition(
    conn: &mut Conn,
    name: &TableName,
    scope: Scope,
) -> Result<Option<TableModel>, Failure> {
    Ok(with_text(conn, name, scope).await?.map(|(model, _)| model))
}

async fn with_text(
    conn: &mut Conn,
    name: &TableName,
    scope: Scope,
) -> Result<Option<(TableModel, String)>, Failure> {
    let failed = |e| {
        from_mysql(
            &e,
            scope,
            format!("cannot read the definition of table {name} on the {}", server_role(scope)),
        )
    };
    let create = catalog::table_definition(conn, name).await.map_err(failed)?;
    create.map(|create| Ok((parsed(&create, name, scope)?, create))).transpose()
}

fn parsed(create: &str, name: &TableName, scope: Scope) -> Result<TableModel, Failure> {
    TableModel::parse_create(create, SqlMode::default(), &name.schema, &TableDefaults::default()).map_err(
        |e| {
            Failure::new(
                Code::DdlUnparseable,
                format!("cannot parse the definition of table {name} on the {}", server_role(scope)),
            )
            .scope(scope)
            .cause(e)
            .workaround("Please exclude the table with block-allow-list, or report its SHOW CREATE TABLE.")
        },
    )
}
