//! Merges partition maintenance. Each partition of the target holds rows of all shards.

use super::shard_merge::ShardMerge;
use crate::{
    alter_table::{Operation, PartitionOperation, first_clause},
    lex::{Token, tokenize},
    sql_mode::SqlMode,
};

impl ShardMerge {
    /// Returns a partition clause if the target needs it now. A new partition is added with the first shard. The error
    /// is the reason to wait.
    pub(super) fn change_partitions(&self, text: &str) -> Result<Option<String>, String> {
        let tokens = tokenize(text, SqlMode::default()).map_err(|e| e.to_string())?;
        let target = tokenize(&self.create, SqlMode::default()).map_err(|e| e.to_string())?;
        let operation = match first_clause(text).map(|clause| clause.operation) {
            Some(Operation::Partition(operation)) => Some(operation),
            // An unknown operation may remove rows, so it is treated like DROP PARTITION.
            _ => None,
        };

        let is_needed = match operation {
            Some(PartitionOperation::Exchange | PartitionOperation::Import) => {
                return Err(
                    "the statement adds rows to the shard that the binlog does not contain".to_owned()
                );
            }
            _ if !has_pair(&target, ["PARTITION", "BY"]) => false,
            Some(
                PartitionOperation::Maintain | PartitionOperation::Coalesce | PartitionOperation::Rebuild,
            ) => false,
            Some(PartitionOperation::Add) => needs_added_partitions(&tokens, &target)?,
            Some(PartitionOperation::Reorganize) if both_have(&tokens, &target, ["LESS", "THAN"]) => {
                can_reorganize_ranges(&tokens, &target)
            }
            Some(PartitionOperation::Remove) => true,
            _ => return Err("the partitions of the target table hold the rows of all shards".to_owned()),
        };
        Ok(is_needed.then(|| text.to_owned()))
    }
}

/// Returns whether the target lacks the partitions of an ADD PARTITION, and can take them. Fails if it has only some.
fn needs_added_partitions(clause: &[Token<'_>], target: &[Token<'_>]) -> Result<bool, String> {
    let existing = defined_partitions(target);
    let defined = defined_partitions(clause);
    let missing: Vec<&String> = defined.iter().filter(|name| !existing.contains(name)).collect();
    let Some(first_missing) = missing.first() else { return Ok(false) };
    if missing.len() < defined.len() {
        return Err(format!("the target table has some of the new partitions, but not {first_missing}"));
    }

    let is_unbounded = target.iter().any(|token| token.is_word("MAXVALUE"));
    let extends_ranges = both_have(clause, target, ["LESS", "THAN"]) && !is_unbounded;
    Ok(extends_ranges || both_have(clause, target, ["VALUES", "IN"]))
}

/// Returns whether the target has the partitions that a REORGANIZE PARTITION replaces, and none of its new names. The
/// server rejects ranges that do not cover the previous ones, so no row is lost.
fn can_reorganize_ranges(clause: &[Token<'_>], target: &[Token<'_>]) -> bool {
    let existing = defined_partitions(target);
    let names = clause.iter().skip(2).take_while(|token| !token.is_word("INTO"));
    let replaced: Vec<String> = names.filter_map(|token| Some(token.identifier()?.to_lowercase())).collect();

    replaced.iter().all(|name| existing.contains(name))
        && defined_partitions(clause).iter().all(|name| replaced.contains(name) || !existing.contains(name))
}

fn both_have(clause: &[Token<'_>], target: &[Token<'_>], words: [&str; 2]) -> bool {
    has_pair(clause, words) && has_pair(target, words)
}

fn has_pair(tokens: &[Token<'_>], [first, second]: [&str; 2]) -> bool {
    tokens.windows(2).any(|pair| pair[0].is_word(first) && pair[1].is_word(second))
}

/// Returns the lower-case names of the RANGE and LIST partitions that a statement defines.
fn defined_partitions(tokens: &[Token<'_>]) -> Vec<String> {
    let definitions = tokens.windows(3).filter(|run| run[0].is_word("PARTITION") && run[2].is_word("VALUES"));
    definitions.filter_map(|run| Some(run[1].identifier()?.to_lowercase())).collect()
}
