//! Determines whether an unfinished DDL statement has run, by comparing definitions.

use dm_dial::error_number::{ER_BAD_DB_ERROR, ER_NO_SUCH_TABLE};

use crate::ddl::{DdlClass, DdlDecision, DdlObject, DdlRecord};
use crate::error::TargetError;
use crate::link::Link;
use crate::literal::{quote_identifier, text_literal};
use crate::shared::Shared;

impl Shared {
    /// Returns the `SHOW CREATE` text of `object` without its AUTO_INCREMENT counter, or `None` if the object
    /// does not exist, or is not visible to the account.
    pub(crate) async fn read_definition(
        &self,
        link: &mut Link,
        object: &DdlObject,
    ) -> Result<Option<String>, TargetError> {
        let timeout = self.spec.limits.statement;
        let schema = text_literal(&object.schema);
        let (exists, show) = match &object.table {
            Some(table) => (
                format!(
                    "SELECT 1 FROM information_schema.tables WHERE table_schema = {schema} AND table_name = {}",
                    text_literal(table)
                ),
                format!("SHOW CREATE TABLE {}.{}", quote_identifier(&object.schema), quote_identifier(table)),
            ),
            None => (
                format!("SELECT 1 FROM information_schema.schemata WHERE schema_name = {schema}"),
                format!("SHOW CREATE DATABASE {}", quote_identifier(&object.schema)),
            ),
        };

        let tolerated_errors = std::mem::replace(&mut link.tolerates_errors, true);
        let shown = link.first::<mysql_async::Row>(&show, timeout).await;
        link.tolerates_errors = tolerated_errors;

        let row = match shown {
            Err(TargetError::Sql { code: ER_NO_SUCH_TABLE | ER_BAD_DB_ERROR, .. }) => return Ok(None),
            Err(TargetError::Sql { .. }) if link.first::<u8>(&exists, timeout).await?.is_none() => {
                return Ok(None);
            }
            shown => shown?,
        };
        let text = row.and_then(|mut row| row.take_opt::<Vec<u8>, usize>(1)?.ok());
        match text {
            Some(text) => Ok(Some(strip_auto_increment(&String::from_utf8_lossy(&text)))),
            None => Err(TargetError::Corrupt {
                what: show,
                message: "the result contains no definition".to_owned(),
            }),
        }
    }

    /// Decides how to resolve an unfinished DDL statement. Returns `None` if the operator must decide.
    pub(crate) async fn decide_ddl(&self, record: &DdlRecord) -> Result<Option<DdlDecision>, TargetError> {
        self.with_ddl_link(async |shared, link| shared.decide_ddl_on(link, record).await).await
    }

    /// Decides from the statement's jobs, its class, or the definitions read on `link` whether it must run
    /// again. Returns `None` if the outcome is ambiguous.
    async fn decide_ddl_on(
        &self,
        link: &mut Link,
        record: &DdlRecord,
    ) -> Result<Option<DdlDecision>, TargetError> {
        if let Some(jobs) = &record.jobs {
            let decision = if jobs.all_parts_executed() { DdlDecision::Executed } else { DdlDecision::Run };
            return Ok(Some(decision));
        }

        match record.class {
            DdlClass::Repeatable => Ok(Some(DdlDecision::Run)),
            DdlClass::Neither => Ok(None),
            DdlClass::Decidable => {
                let mut changed = 0;
                for (object, before) in &record.before {
                    let now = self.read_definition(link, object).await?;
                    // The CREATE failed because the object existed, and the object has been dropped since.
                    if creates_object(&record.sql) && before.is_some() && now.is_none() {
                        return Ok(Some(DdlDecision::Run));
                    }
                    if now != *before {
                        changed += 1;
                    }
                }

                Ok(match changed {
                    // No definitions were recorded, so there is nothing to compare.
                    _ if record.before.is_empty() => None,
                    0 => Some(DdlDecision::Run),
                    n if n == record.before.len() => Some(DdlDecision::Executed),
                    // Only some objects have changed, so both running and skipping the statement would be
                    // wrong.
                    _ => None,
                })
            }
        }
    }
}

/// Returns whether `sql` is a CREATE statement other than CREATE INDEX.
fn creates_object(sql: &[u8]) -> bool {
    let Some((verb, rest)) = sql.split_at_checked("CREATE ".len()) else { return false };
    if !verb.eq_ignore_ascii_case(b"CREATE ") {
        return false;
    }

    // Only the first bytes are searched, which is enough for `CREATE FULLTEXT INDEX` and its relatives.
    let creates_index = rest.to_ascii_uppercase().windows(6).take(24).any(|word| word == b"INDEX ");
    !creates_index
}

/// Removes the table option `AUTO_INCREMENT=n` from a definition, because inserts change it.
pub fn strip_auto_increment(create: &str) -> String {
    let marker = " AUTO_INCREMENT=";
    // Search from the end, because the table options follow the columns.
    let Some(at) = create.rfind(marker) else { return create.to_owned() };

    let rest = create.get(at + marker.len()..).unwrap_or_default();
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    if digits == 0 {
        return create.to_owned();
    }
    format!("{}{}", create.get(..at).unwrap_or_default(), rest.get(digits..).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::{creates_object, strip_auto_increment};

    #[test]
    fn create_index_does_not_create_an_object() {
        assert!(creates_object(b"CREATE TABLE `a`.`t` (`id` int)"));
        assert!(creates_object(b"CREATE DATABASE IF NOT EXISTS `a`"));
        assert!(!creates_object(b"create unique index `i` on `a`.`t` (`id`)"));
        assert!(!creates_object(b"ALTER TABLE `a`.`t` ADD `v` int"));
    }

    #[test]
    fn auto_increment_counter_is_stripped() {
        assert_eq!(
            strip_auto_increment(
                "CREATE TABLE `t` (\n) ENGINE=InnoDB AUTO_INCREMENT=77 DEFAULT CHARSET=utf8mb4"
            ),
            "CREATE TABLE `t` (\n) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4"
        );
        assert_eq!(strip_auto_increment("CREATE TABLE `t`"), "CREATE TABLE `t`");
    }
}
