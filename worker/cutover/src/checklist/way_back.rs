//! Proves before the switch that replication can run in the opposite direction.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    config::{SourceConfig, with_values},
    worker::{CheckRequest, SubtaskFiles},
};
use dm_schema::{FilterDecision, TableName};
use dm_worker_check::{conversion, find_problems};
use dm_worker_core::{guards::Hazard, status::HostNames};
use dm_worker_db::{
    failure::Failure,
    problem::{Impact, Problem},
    server::Capability,
};

use super::{
    privileges,
    result::Checklist,
    survey::{NEW_TABLE, Survey},
    transform::{Reversal, judge_reversal},
};
use crate::{
    names::format_list,
    position::Position,
    reverse_task::{ReverseRules, reverse_files},
    topology::{Channel, TARGET, Topology},
};

const NAME: &str = "reverse";

/// Adds the lines about the way back, and the reverse tasks' rules. Obstacles block only a switch with `--reverse`.
pub(super) async fn check_way_back(
    topology: &Topology,
    Checklist { checks, plan, surveys, .. }: &mut Checklist,
) -> Result<(), Failure> {
    let Some(target) = surveys.get(TARGET) else { return Ok(()) };
    let mut found = Vec::new();

    // Before the copy, the account may not see any table yet. The rules cannot be inverted then, but the privileges
    // below can still be checked.
    let is_blind = topology.is_before_copy && target.tables.is_empty();
    let mut limits = Vec::new();
    if !topology.options.back {
        match Box::pin(judge_reversal(topology)).await? {
            Reversal::Until(values) => limits = values,
            Reversal::Impossible(reason) => found.push(no_way_back(&reason)),
        }
    }
    if !topology.options.back && !is_blind && found.is_empty() {
        match invert_rules(topology, surveys, target)? {
            Inversion::Rules(rules) => plan.reverse = rules,
            Inversion::Impossible(reason) => found.push(no_way_back(&reason)),
        }
    }

    let can_invert = found.is_empty();
    if can_invert {
        found.extend(check_binlog(topology, target, surveys));
        found.extend(surveys.values().flat_map(|survey| privileges::check_way_back(NAME, topology, survey)));
        found.extend(surveys.values().filter_map(check_engines));
        if topology.options.reverse {
            found.extend(
                surveys.values().filter_map(|old| conversion::warn_about_searches(&old.full_text_tables)),
            );
        }
    }

    // The line `servers` reports a server that forbids user locks, which the pre-check would only repeat.
    let is_possible =
        found.is_empty() && !surveys.values().any(|survey| survey.info.forbids_explicit_locks());
    for channel in &topology.forward {
        if target.info.has_binlog()
            && let Some(rules) = plan.reverse.get(&channel.key)
        {
            let files = reverse_files(topology, channel, rules, &Position::default())?;
            found.extend(pre_check(topology, channel, files, is_possible).await?);
            found.extend(warn_about_new_tables(rules));
        }
    }

    if topology.options.reverse && !plan.reverse.is_empty() && !topology.options.back {
        found.extend(
            surveys.values().flat_map(|survey| privileges::check_switch_back(NAME, topology, survey)),
        );
    }
    if topology.options.back {
        found.extend(warn_about_left_tables(target));
    }

    if !found.iter().any(Problem::is_blocker) {
        let message = if topology.options.reverse {
            "replication will continue in the opposite direction"
        } else {
            "`--reverse` would keep a way back"
        };
        found.insert(0, Problem::passed(NAME, message));
        if topology.options.reverse && !limits.is_empty() {
            found.push(describe_limits(&limits));
        }
    }

    // The needs of a way back that nobody has requested deserve no warning.
    for check in found.iter_mut().filter(|check| check.impact != Impact::None && !topology.options.reverse) {
        if can_invert {
            check.impact = Impact::None;
            check.message.insert_str(0, "only with `--reverse`: ");
        } else {
            check.tolerate();
        }
    }
    checks.extend(found);
    Ok(())
}

fn no_way_back(reason: &str) -> Problem {
    let advice = "Switch without `--reverse`. The source then keeps the data as of the switch.";
    Problem::blocker(NAME, format!("there is no way back: {reason}"), advice)
}

/// Warns that the source's tables cannot hold every value that the rules allow on the target.
fn describe_limits(limits: &[String]) -> Problem {
    let message = format!(
        "the way back works until a value no longer fits the source. The reverse task then stops, and names it: {}",
        limits.join("; ")
    );
    let advice = "Keep the application within the source's limits until `dmctl cutover --finish`.";
    Problem::warning(NAME, message, advice).shown_before_switch()
}

fn check_binlog(
    topology: &Topology,
    Survey { info, server, tables, .. }: &Survey,
    surveys: &BTreeMap<String, Survey>,
) -> Option<Problem> {
    // The pre-check of the reverse task normally reports a wrong `binlog_format`. Without a visible table there is no
    // reverse task to check, so the format is checked here.
    if topology.is_before_copy
        && tables.is_empty()
        && info.has_binlog()
        && info.variable("binlog_format") != "ROW"
    {
        let problem = Problem::blocker(NAME, "the way back needs binlog_format = ROW on the target", "");
        return Some(problem.with_script(server.scope(), [info.setting_statement("binlog_format", "ROW")]));
    }

    if info.has_binlog() || info.is_tidb() {
        return None;
    }

    let mut script = vec![format!("-- {}", info.binlog_instruction())];
    let mut later = info.clone();
    later.assume_binlog();
    if !later.can(Capability::CreateProgramsWithBinlog)
        && surveys
            .values()
            .any(|survey| survey.has_programs() || (survey.is_blind() && topology.anticipates_programs()))
    {
        script.push(info.setting_statement("log_bin_trust_function_creators", "ON"));
    }
    let advice = format!("{}. Or switch without `--reverse`.", info.binlog_instruction());
    Some(
        Problem::blocker(NAME, "there is no way back: binary logging is disabled on the target", advice)
            .with_script(server.scope(), script),
    )
}

/// Returns a blocker for the non-transactional tables, to which the reverse task could not apply rows exactly once.
fn check_engines(
    Survey { server, info, non_transactional: tables, full_text_tables, .. }: &Survey,
) -> Option<Problem> {
    if tables.is_empty() {
        return None;
    }

    let message = format!(
        "the way back needs transactional tables on {server}, which these are not: {}",
        format_list(tables)
    );
    let advice = "Converting them to InnoDB rebuilds each table, and blocks its writes meanwhile. To leave the source as it is, \
                  switch without `--reverse`.";

    let statements = conversion::conversion_statements(info, tables, full_text_tables);
    Some(Problem {
        is_conversion: true,
        ..Problem::blocker(NAME, message, advice).with_statements(statements)
    })
}

/// Whether the rules of a task can be inverted.
enum Inversion {
    /// The reverse rules, by source.
    Rules(BTreeMap<String, ReverseRules>),
    /// The reason why the target's changes cannot be applied to the sources.
    Impossible(String),
}

/// Derives the rules of the reverse tasks from the tables that exist now.
fn invert_rules(
    topology: &Topology,
    surveys: &BTreeMap<String, Survey>,
    target: &Survey,
) -> Result<Inversion, Failure> {
    if target.info.is_tidb() {
        return Ok(Inversion::Impossible("the target is TiDB, which has no binlog".to_owned()));
    }

    // The origins of each of the target's tables, and of the tables that may be created in each of its databases.
    let mut origins: BTreeMap<TableName, Vec<(&String, TableName)>> = BTreeMap::new();
    for channel in &topology.forward {
        let Some(source) = surveys.get(&channel.key) else { continue };
        if let Some(reason) = source.tables.iter().find_map(|table| row_difference(channel, table)) {
            return Ok(Inversion::Impossible(reason));
        }
        let new_tables = source.schemas.iter().map(|schema| TableName::new(schema, NEW_TABLE));
        for table in source.tables.iter().chain(&source.sequences).cloned().chain(new_tables) {
            let name = channel
                .rules
                .target_of(&table)?
                .filter(|name| (name.table == NEW_TABLE) == (table.table == NEW_TABLE));
            if let Some(name) = name {
                origins.entry(target.stored_name(name)).or_default().push((&channel.key, table));
            }
        }
    }

    if let Some((name, _)) =
        origins.iter().find(|(name, origins)| name.table != NEW_TABLE && origins.len() > 1)
    {
        return Ok(Inversion::Impossible(format!("several shards are merged into {name}")));
    }

    let mut all = BTreeMap::new();
    for Channel { key, rules: forward, .. } in &topology.forward {
        let own = origins.iter().filter_map(|(name, origins)| match origins.as_slice() {
            [(source, table)] if *source == key => Some((name.clone(), table.clone())),
            _ => None,
        });
        let (databases, tables): (BTreeMap<_, _>, BTreeMap<_, _>) =
            own.partition(|(name, _)| name.table == NEW_TABLE);
        if databases.is_empty() && tables.is_empty() {
            // An empty allow list would make the reverse task select all of the target's databases.
            return Ok(Inversion::Impossible(format!("the task migrates no table of source {key}")));
        }
        let databases: BTreeMap<String, String> =
            databases.into_iter().map(|(name, origin)| (name.schema, origin.schema)).collect();

        // A statement on the target must not reach a table that only the source has under that name. The source's table
        // names are therefore added, so that the rules exclude those that are not migrated.
        let mut names = BTreeSet::from_iter(target.all_tables.iter().cloned());
        for (schema, origin) in &databases {
            let on_source = surveys
                .get(key)
                .into_iter()
                .flat_map(|source| &source.all_tables)
                .filter(|table| table.schema == *origin);
            names.extend(on_source.map(|table| target.stored_name(TableName::new(schema, &table.table))));
        }

        let mut rules = ReverseRules::invert(&tables, databases, &Vec::from_iter(names));
        rules.enable_gtid = target.info.is_mariadb() && target.info.has_portable_gtids();
        let evident = forward.find_lookalikes(tables.values());
        let hidden =
            tables.iter().filter(|(_, from)| forward.lookalikes.contains(from) && !evident.contains(*from));
        rules.lookalikes = hidden.map(|(name, _)| name.table.clone()).collect();
        if let Some(name) = rules.name_with_wildcards() {
            return Ok(Inversion::Impossible(format!(
                "the rules of a task cannot name `{name}`, because it contains a wildcard character"
            )));
        }
        all.insert(key.clone(), rules);
    }
    Ok(Inversion::Rules(all))
}

/// Returns why the target's rows of a table are not meant to be the same as the source's.
fn row_difference(Channel { subtask, rules, .. }: &Channel, table: &TableName) -> Option<String> {
    let names_table = |schema: &str, name: &str| {
        schema.eq_ignore_ascii_case(&table.schema) && name.eq_ignore_ascii_case(&table.table)
    };
    let is_filtered =
        rules.dml_verdicts(table).iter().any(|verdict| matches!(verdict, FilterDecision::Skip(_)))
            || subtask.expressions.iter().any(|filter| names_table(&filter.schema, &filter.table))
            || rules.where_condition().is_some();
    let adds_columns = !rules.extracted_columns(table).is_ok_and(|columns| columns.is_empty());

    if is_filtered {
        Some(format!("the task filters rows of {table}"))
    } else if adds_columns {
        Some(format!("a route adds columns to {table}"))
    } else {
        None
    }
}

/// Runs the pre-check of a reverse task, without the items that the switch itself resolves. Unless the task
/// `can_run`, only the results about the binlog and about the existing tables are meaningful.
async fn pre_check(
    topology: &Topology,
    forward: &Channel,
    SubtaskFiles { source_config, task_config }: SubtaskFiles,
    can_run: bool,
) -> Result<Vec<Problem>, Failure> {
    let without_position = (["mysql-instances", "0", "meta"].map(str::to_owned).to_vec(), None);
    let request = CheckRequest {
        source_id: SourceConfig::parse(&source_config)?.source_id,
        source_config,
        task_config: with_values(&task_config, [without_position])?,
        begins_anew: true,
        ..CheckRequest::default()
    };

    let resolved = BTreeSet::from([
        Hazard::Triggers.item(),
        Hazard::Events.item(),
        "target_read_only",
        "switched_target",
        "source_role",
        "target_role",
    ]);
    let mut problems = find_problems(&request).await;
    // Only two kinds of warnings are kept, because the others repeat those of the task's own pre-check.
    problems.retain(|problem| {
        problem.is_blocker()
            || (problem.impact == Impact::Warning
                && ["target_columns", "binlog_enable"].contains(&problem.name.as_str()))
    });
    problems.retain(|problem| {
        // A check whose query was rejected only repeats that a privilege is missing. Before the copy, other lines ask for
        // the privileges.
        let is_answered = problem.server_error.is_none() && problem.grants.is_empty();
        let is_meaningful = match problem.name.as_str() {
            name if name.starts_with("binlog_") => {
                (can_run && !topology.is_before_copy) || problem.server_error.is_none()
            }
            // The binlog has yet to bring the tables of a restored backup up to date.
            "target_columns" if topology.is_before_copy => is_answered && !forward.subtask.is_restored,
            _ => can_run && (is_answered || !topology.is_before_copy),
        };
        is_meaningful && !resolved.contains(problem.name.as_str())
    });

    let hosts = HostNames::new(&forward.subtask.target, &forward.source.from);
    for problem in &mut problems {
        NAME.clone_into(&mut problem.name);
        // The reverse task's source is the target of the cutover.
        for line in problem.grants.iter_mut().chain(&mut problem.script) {
            line.on_target = !line.on_target;
        }
        problem.message = format!("the reverse task: {}", hosts.apply(&problem.message));
        // Before the copy, a blocker is printed with the message of its error.
        if let Some(error) = &mut problem.error {
            error.message = format!("the reverse task: {}", hosts.apply(&error.message));
        }
        problem.advice = hosts.apply_to_advice(&problem.advice);
    }
    Ok(problems)
}

/// Warns about the tables in the migrated databases that the reverse tasks do not replicate.
fn warn_about_left_tables(target: &Survey) -> Option<Problem> {
    let migrated = BTreeSet::from_iter(&target.tables);
    let left = Vec::from_iter(
        target
            .all_tables
            .iter()
            .filter(|table| target.schemas.contains(&table.schema) && !migrated.contains(table)),
    );
    if left.is_empty() {
        return None;
    }

    let message = format!(
        "these tables are not replicated back, and their rows stay behind on {}: {}",
        target.server,
        format_list(&left)
    );
    Some(Problem::warning(NAME, message, "Copy them yourself if the application needs them."))
}

fn warn_about_new_tables(rules: &ReverseRules) -> Option<Problem> {
    let databases = rules.partial_databases();
    if databases.is_empty() {
        return None;
    }

    let message = format!(
        "tables that are created later in these databases of the target are not replicated back: {}",
        format_list(&databases)
    );
    Some(Problem::warning(NAME, message, "Create no tables there before `dmctl cutover --finish`."))
}
