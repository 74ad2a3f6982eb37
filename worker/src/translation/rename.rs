//! Definitions that a server has printed, under the names of the target.
use dm_proto::error::Code;
use dm_schema::{SqlMode, TableName, ddl};

use crate::{failure::Failure, rules::Rules};

/// How definitions are executed that a server has printed.
pub const SESSION: [&str; 3] = [
    "SET SESSION sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'",
    "SET NAMES utf8mb4",
    "SET default_storage_engine = InnoDB",
];

/// The same definition with the names of the target, also those of tables that its foreign keys refer to.
pub fn rename(
    create: &str,
    source: &TableName,
    target: &TableName,
    rules: &Rules,
) -> Result<String, Failure> {
    let broken = |e: String| {
        Failure::new(Code::LoadFailed, format!("cannot rename the definition of {source} to {target}: {e}"))
    };
    let statements =
        ddl::parse(create, SqlMode::default(), &source.schema).map_err(|e| broken(e.to_string()))?;
    let [statement] = statements.as_slice() else {
        return Err(broken(format!("{} statements in one definition", statements.len())));
    };
    match source.is_schema() {
        // A route of tables may lead to another one.
        true => Ok(statement.rewrite(|_| target.clone())),
        false => rules.rewritten(statement),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_proto::config::TaskConfig;

    use super::*;

    #[test]
    fn names_move_and_nothing_else() {
        let task = TaskConfig::parse(
            "name: t\ntask-mode: all\ntarget-database:\n  host: h\n  port: 1\n  user: u\nmysql-instances:\n  \
             - source-id: s\n    route-rules: [r]\nroutes:\n  r:\n    schema-pattern: d\n    target-schema: e\n",
        );
        let rules = Rules::new(&task.unwrap().subtasks[0]).unwrap();
        let create = "CREATE TABLE `t` (\n  `a` int NOT NULL COMMENT 't',\n  \
                      CONSTRAINT `t` FOREIGN KEY (`a`) REFERENCES `p` (`id`)\n) ENGINE=InnoDB";
        let renamed = rename(create, &TableName::new("d", "t"), &TableName::new("e", "t"), &rules).unwrap();
        let expected = create.replacen("`t`", "`e`.`t`", 1).replace("REFERENCES `p`", "REFERENCES `e`.`p`");
        assert_eq!(renamed, expected);
    }
}
