//! Finds the differences between the servers that change a statement's meaning, and that no trial may reveal.
use std::collections::BTreeSet;

use dm_dial::error_number::ER_PARSE_ERROR;
use dm_proto::cutover::APPLICATION_CHECK as NAME;
use dm_schema::{TableName, quote_identifier};
use dm_worker_db::{catalog, failure::Failure, problem::Problem};

use super::{
    session::{SessionStatement, TrialSession},
    sides::Sides,
    trial::Trial,
};
use crate::{checklist::survey::Survey, names::format_list};

const NAMES_PER_TRIAL: usize = 64;
const IS_GENERATED: &str = "EXTRA LIKE '%STORED GENERATED%' OR EXTRA LIKE '%VIRTUAL GENERATED%'";

/// Returns the warnings about time zones, columns and views.
pub(super) async fn find_differences(sides: &Sides<'_>, trial: &Trial) -> Result<Vec<Problem>, Failure> {
    let old = &sides.old.server;
    let new = &sides.new.server;
    let mut lines = Vec::new();

    if knows_time_zones(&trial.old).await? && !knows_time_zones(&trial.new).await? {
        let message = format!(
            "only {old} has time zone tables, so CONVERT_TZ() with a named zone returns NULL on {new}"
        );
        let advice = match trial.new.info.provider() {
            Some(provider) => {
                format!("Load the time zone tables as the documentation of {provider} describes")
            }
            None => "Load the time zone tables with `mysql_tzinfo_to_sql /usr/share/zoneinfo | mysql mysql`"
                .to_owned(),
        };
        lines.push(
            Problem::warning(NAME, message, format!("{advice}."))
                .with_script(new.scope(), [format!("-- {advice}")]),
        );
    }

    let mut warn = |names: Vec<String>, message: String, advice: &str| {
        if !names.is_empty() {
            lines.push(Problem::warning(NAME, format!("{message}: {}", format_list(names)), advice));
        }
    };

    if trial.old.info.is_mariadb() && !trial.new.info.is_mariadb() {
        let columns = read_mariadb_json_columns(sides, trial).await?;
        warn(
            select_by_new_side(sides, trial, columns, "DATA_TYPE = 'json'", false).await?,
            format!("these JSON columns are LONGTEXT on {new}, where they do not compare as JSON documents"),
            "Change them to JSON there, or test the queries that compare them.",
        );
    }

    let columns = read_migrated_columns(sides, trial, IS_GENERATED).await?;
    warn(
        select_by_new_side(sides, trial, columns, &format!("NOT ({IS_GENERATED})"), true).await?,
        format!(
            "these generated columns are ordinary columns on {new}, so nothing computes them after the switch"
        ),
        "Define them as generated columns there, or have the application write them.",
    );

    if trial.new.info.is_tidb() {
        let sql = "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.VIEWS WHERE IS_UPDATABLE = 'YES'";
        let views: Vec<(String, String)> = trial.old.link.rows("list the views", sql).await?;
        let views = views.into_iter().map(|(schema, name)| TableName::new(schema, name));
        warn(
            views.filter(|view| sides.channel.rules.migrates(view)).map(|view| view.quoted()).collect(),
            "these updatable views are read-only on TiDB".to_owned(),
            "Check that the application does not write through them.",
        );
    }
    Ok(lines)
}

/// Returns the names of the migrated tables and of their columns, in lower case.
pub(super) async fn read_names(sides: &Sides<'_>, trial: &Trial) -> Result<BTreeSet<String>, Failure> {
    let columns = read_migrated_columns(sides, trial, "TRUE").await?;
    Ok(columns
        .into_iter()
        .flat_map(|(table, column)| [table.table.to_lowercase(), column.to_lowercase()])
        .collect())
}

/// Warns about the `names` that need quotes only on the new side. A digest quotes every name, so it does not show
/// whether the application has quoted it.
pub(super) async fn find_reserved_words(
    trial: &Trial,
    mut names: BTreeSet<String>,
) -> Result<Option<Problem>, Failure> {
    names.retain(|name| {
        name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    });

    let as_aliases =
        |names: &[String]| SessionStatement::plain(format!("SELECT 1 AS {}", names.join(", 1 AS ")));
    let mut reserved = Vec::new();
    for batch in Vec::from_iter(names).chunks(NAMES_PER_TRIAL) {
        // One statement tries a whole batch. Only if that fails is each name tried by itself.
        if trial.new.prepare(&as_aliases(batch)).await?.is_none() {
            continue;
        }
        for name in batch.chunks(1) {
            let is_rejected =
                trial.new.prepare(&as_aliases(name)).await?.is_some_and(|error| error.code == ER_PARSE_ERROR);
            if is_rejected && trial.old.prepare(&as_aliases(name)).await?.is_none() {
                reserved.push(quote_identifier(&name[0]));
            }
        }
    }
    if reserved.is_empty() {
        return Ok(None);
    }

    let message = format!(
        "these names are reserved words only on {}: {}",
        trial.new.link.server,
        format_list(&reserved)
    );
    let advice = "Check that the application quotes them. `dmctl check-queries --queries FILE` tries the statements of a query log.";
    Ok(Some(Problem::warning(NAME, message, advice)))
}

async fn knows_time_zones(session: &TrialSession) -> Result<bool, Failure> {
    let zones = ["UTC", "America/New_York", "Europe/London", "Europe/Berlin", "Asia/Shanghai"];
    let conversions = zones.map(|zone| format!("CONVERT_TZ('2001-01-01', '+00:00', '{zone}')")).join(", ");
    let sql = format!("SELECT COALESCE({conversions}) IS NOT NULL");
    let rows: Vec<bool> = session.link.rows("try time zones", sql).await?;
    Ok(rows == [true])
}

async fn read_columns(
    session: &TrialSession,
    survey: &Survey,
    condition: &str,
) -> Result<Vec<(TableName, String)>, Failure> {
    let schemas = survey.schemas.clone();
    let condition = condition.to_owned();
    session
        .link
        .call("list the columns", |conn| {
            Box::pin(async move { catalog::list_columns(conn, &schemas, &condition).await })
        })
        .await
}

async fn read_migrated_columns(
    sides: &Sides<'_>,
    trial: &Trial,
    condition: &str,
) -> Result<Vec<(TableName, String)>, Failure> {
    let migrated = BTreeSet::from_iter(&sides.old.tables);
    let mut columns = read_columns(&trial.old, sides.old, condition).await?;
    columns.retain(|(table, _)| migrated.contains(table));
    Ok(columns)
}

/// Returns the migrated JSON columns of a MariaDB server. There, JSON is a LONGTEXT with a `json_valid` constraint. An
/// account with SELECT sees that constraint only in the table's definition, so the definitions are searched.
async fn read_mariadb_json_columns(
    sides: &Sides<'_>,
    trial: &Trial,
) -> Result<Vec<(TableName, String)>, Failure> {
    let columns =
        read_migrated_columns(sides, trial, "DATA_TYPE = 'longtext' AND COLLATION_NAME = 'utf8mb4_bin'")
            .await?;
    let reading = trial.old.link.call("read the table definitions", |conn| {
        Box::pin(async move {
            let tables = Vec::from_iter(columns.iter().map(|(table, _)| table));
            let results = catalog::query_each_table(conn, &tables, catalog::show_create_table_sql).await?;

            let mut json_columns = Vec::new();
            for ((table, column), result) in columns.into_iter().zip(results) {
                let constraint = format!("json_valid({})", quote_identifier(&column));
                if catalog::definition_from_result(result).is_some_and(|create| create.contains(&constraint))
                {
                    json_columns.push((table, column));
                }
            }
            Ok(json_columns)
        })
    });
    reading.await
}

/// Selects from the old side's `columns`, and returns their names on the new side. If `meets` is true, a column is
/// selected if its counterpart meets the SQL `condition`. If it is false, all other columns are selected.
async fn select_by_new_side(
    sides: &Sides<'_>,
    trial: &Trial,
    columns: Vec<(TableName, String)>,
    condition: &str,
    meets: bool,
) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    if columns.is_empty() {
        return Ok(names);
    }

    let found = read_columns(&trial.new, sides.new, condition).await?;
    let found = BTreeSet::from_iter(found.into_iter().map(|(table, column)| (table, column.to_lowercase())));
    for (table, column) in columns {
        let Some(table) = sides.channel.rules.target_of(&table)?.map(|name| sides.new.stored_name(name))
        else {
            continue;
        };
        if found.contains(&(table.clone(), column.to_lowercase())) == meets {
            names.push(format!("{table}.{}", quote_identifier(&column)));
        }
    }
    Ok(names)
}
