//! Statements of a kind that this version does not know: whether they can be passed on as they are.
use dm_schema::{
    Dialect, TableName,
    ddl::{DdlStatement, UnknownDecision},
};

use crate::{failure::Failure, transaction::assembler::Statement, unit::sync::tables::catalog::Catalog};

/// Why a statement without a name can't be passed on; None where it can.
pub fn unrecognized(
    part: &DdlStatement,
    statement: &Statement,
    catalog: &Catalog,
    dialect: &Dialect,
) -> Result<Option<String>, Failure> {
    if statement.garbled {
        return Ok(Some("it is in a character set that can't be read".to_owned()));
    }
    let mut failure = None;
    let targets = |name: &TableName| match name.is_schema() {
        true => catalog.rules.databases(name),
        false => catalog.rules.target_of(name).map(|target| target.into_iter().collect()),
    };
    let kept = |name: &TableName| match targets(name) {
        Ok(targets) => targets == std::slice::from_ref(name),
        Err(error) => {
            failure = Some(error);
            false
        }
    };
    let decision = part.decide_unknown(&statement.schema, dialect.is_same(), kept);
    match (failure, decision) {
        (Some(failure), _) => Err(failure),
        (None, UnknownDecision::PassThrough) => Ok(None),
        (None, UnknownDecision::Stop(why)) => Ok(Some(why)),
    }
}
