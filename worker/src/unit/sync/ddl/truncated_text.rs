//! Outside strict mode, ALTER TABLE cuts TEXT and BLOB values that the new type cannot hold. Versions differ in what
//! they keep: MySQL 5.7 leaves 144 of 400 bytes in a TINYTEXT, and MariaDB 255.
use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_schema::{TypeKind, ddl::defined_columns, quote_identifier};
use dm_target::DdlStep;

use super::{
    facts::{Facts, Stop},
    plan::refused_as,
    steps::table_of,
};
use crate::unit::sync::transaction::assembler::Statement;

/// Refuses a statement that would cut such values on a server of another version than the source's.
pub fn check(
    facts: &Facts<'_>,
    steps: &[DdlStep],
    statement: &Statement,
    end: &BinlogPosition,
) -> Result<(), Stop> {
    let versions = [&facts.source.version, &facts.target.version].map(|version| version.split('.').next());
    if statement.sql_mode.is_strict() || (versions[0] == versions[1] && !facts.target_is_tidb()) {
        return Ok(());
    }
    for step in steps {
        let Some(table) = table_of(step) else { continue };
        for defined in defined_columns(&String::from_utf8_lossy(&step.sql)) {
            let (Some(previous), Some(limit)) = (&defined.previous, capacity(defined.column.ty.kind)) else {
                continue;
            };
            let old = facts.target_table(&table)?.and_then(|model| model.column(previous));
            if old.and_then(|old| capacity(old.ty.kind)).is_none_or(|old_limit| old_limit <= limit) {
                continue;
            }
            let name = quote_identifier(previous);
            let condition = format!("LENGTH({name}) > {limit}");
            if !facts
                .target_scan(format!("SELECT 1, 1 FROM {} WHERE {condition} LIMIT 1", table.quoted()))?
                .is_empty()
            {
                let reason = format!(
                    "the statement cuts values of column {name} of {table}, and the target may keep other bytes than the source"
                );
                let advice = format!(
                    "On the target, give the rows of {table} that match [{condition}] the values that the source has, then \
                     execute `resume-task`. If the values may differ, replace the statement with itself."
                );
                return Err(refused_as(Code::DdlContext, statement, end, &reason).workaround(advice).into());
            }
        }
    }
    Ok(())
}

/// Returns the bytes that a TEXT or BLOB type holds.
fn capacity(kind: TypeKind) -> Option<u32> {
    match kind {
        TypeKind::TinyText | TypeKind::TinyBlob => Some(0xFF),
        TypeKind::Text | TypeKind::Blob => Some(0xFFFF),
        TypeKind::MediumText | TypeKind::MediumBlob => Some(0xFF_FFFF),
        TypeKind::LongText | TypeKind::LongBlob => Some(u32::MAX),
        _ => None,
    }
}
