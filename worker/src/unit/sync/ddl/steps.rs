//! One statement for the target.
use dm_schema::{
    TableName,
    ddl::{DdlClass, DdlKind, DdlStatement},
};
use dm_target::{DdlObject, DdlStep, TxnId};

use crate::{failure::Failure, unit::sync::tables::catalog::Catalog};

pub fn step(
    txn: &TxnId,
    ordinal: usize,
    part: &DdlStatement,
    sql: String,
    objects: Vec<DdlObject>,
    session: Vec<String>,
) -> DdlStep {
    DdlStep {
        txn: Some(txn.clone()),
        ordinal: u32::try_from(ordinal).unwrap_or(u32::MAX),
        last: false,
        sql: sql.into_bytes(),
        class: class_of(part),
        objects,
        session,
        beside: is_of_one_table(part),
    }
}

pub fn class_of(part: &DdlStatement) -> dm_target::DdlClass {
    match part.class {
        DdlClass::Decidable => dm_target::DdlClass::Decidable,
        DdlClass::Repeatable => dm_target::DdlClass::Repeatable,
        DdlClass::Neither => dm_target::DdlClass::Neither,
    }
}

/// Returns the second of two steps that replace `first`. Its ordinal depends only on that of `first`, so that the record
/// of an executed step matches after a restart.
pub fn second_step(first: &DdlStep, sql: String, class: dm_target::DdlClass) -> DdlStep {
    const SECOND: u32 = 1 << 20;
    DdlStep { ordinal: first.ordinal | SECOND, sql: sql.into_bytes(), class, ..first.clone() }
}

/// Returns the target table that a step changes.
pub fn table_of(step: &DdlStep) -> Option<TableName> {
    let object = step.objects.first()?;
    Some(TableName::new(&object.schema, object.table.as_ref()?))
}

/// What is another after the statement than before. A parent of a foreign key or a LIKE model stays as it is.
pub fn objects(part: &DdlStatement, catalog: &Catalog) -> Result<Vec<DdlObject>, Failure> {
    part.subject()
        .into_iter()
        .chain(part.new_name.as_ref().map(|new| &new.name))
        .map(|name| {
            let target = catalog.rules.target_of(name)?.unwrap_or_else(|| name.clone());
            let table = (!target.is_schema()).then(|| target.table.clone());
            Ok(DdlObject { schema: target.schema, table })
        })
        .collect()
}

/// Whether nothing but its own table has anything to do with a statement. Making a table, or a database, takes no time.
fn is_of_one_table(part: &DdlStatement) -> bool {
    use DdlKind::{AlterTable, CreateIndex, DropIndex, DropTable, TruncateTable};
    let kinds = [AlterTable, CreateIndex, DropIndex, DropTable, TruncateTable];
    kinds.contains(&part.kind) && part.tables.len() == 1 && part.new_name.is_none()
}
