//! Applies the task's routes to `SHOW CREATE` output.
use dm_proto::error::Code;
use dm_schema::{SqlMode, TableName, ddl};
use dm_worker_db::failure::Failure;

use crate::rules::Rules;

/// The session settings under which `SHOW CREATE` output is executed on the target.
pub const DEFINITION_SESSION: [&str; 4] = [
    // A child table may be created before its parent, even if the task's `session` checks the rows.
    "SET foreign_key_checks = 0",
    "SET SESSION sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'",
    "SET NAMES utf8mb4",
    "SET default_storage_engine = InnoDB",
];

/// Rewrites a definition with the target's names, including the names of the tables that its foreign keys
/// reference.
pub fn rename_definition(
    create: &str,
    source: &TableName,
    target: &TableName,
    rules: &Rules,
) -> Result<String, Failure> {
    let broken = |e: String| {
        Failure::new(Code::LoadFailed, format!("cannot rename the definition of {source} to {target}: {e}"))
            .workaround(
                "Exclude the table with `block-allow-list`, or report a bug with the output of `SHOW \
                 CREATE TABLE`.",
            )
    };
    let statements =
        ddl::parse(create, SqlMode::default(), &source.schema).map_err(|e| broken(e.to_string()))?;
    let [statement] = statements.as_slice() else {
        return Err(broken(format!("expected one statement, but found {}", statements.len())));
    };

    if source.is_schema() {
        // Use `target` directly, because a table route may lead to another database than the database's own
        // route.
        Ok(statement.rewrite(|_| target.clone()))
    } else {
        rules.rewrite_for_target(statement)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_proto::config::TaskConfig;

    use super::*;

    #[test]
    fn only_table_names_are_rewritten() {
        let task = TaskConfig::parse(
            "name: t\ntask-mode: all\ntarget-database:\n  host: h\n  port: 1\n  user: u\nmysql-instances:\n  \
             - source-id: s\n    route-rules: [r]\nroutes:\n  r:\n    schema-pattern: d\n    target-schema: e\n",
        );
        let rules = Rules::new(&task.unwrap().subtasks[0]).unwrap();
        let create = "CREATE TABLE `t` (\n  `a` int NOT NULL COMMENT 't',\n  \
                      CONSTRAINT `t` FOREIGN KEY (`a`) REFERENCES `p` (`id`)\n) ENGINE=InnoDB";
        let renamed =
            rename_definition(create, &TableName::new("d", "t"), &TableName::new("e", "t"), &rules).unwrap();
        let expected = create.replacen("`t`", "`e`.`t`", 1).replace("REFERENCES `p`", "REFERENCES `e`.`p`");
        assert_eq!(renamed, expected);
    }
}
