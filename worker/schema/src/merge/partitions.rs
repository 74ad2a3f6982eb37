//! Merges partition maintenance. Each partition of the target holds rows of all shards.

use super::shard_merge::ShardMerge;
use crate::{
    lex::{Cursor, Token, tokenize},
    sql_mode::SqlMode,
};

impl ShardMerge {
    /// Returns a partition clause if the target needs it now. A new partition is added with the first shard. The error
    /// is the reason to wait.
    pub(super) fn change_partitions(&self, text: &str) -> Result<Option<String>, String> {
        let tokens = tokenize(text, SqlMode::default()).map_err(|e| e.to_string())?;
        let target = tokenize(&self.create, SqlMode::default()).map_err(|e| e.to_string())?;
        let c = Cursor::new(&tokens);
        if c.is_any_word(&["EXCHANGE", "IMPORT"]) {
            return Err("the statement adds rows to the shard that the binlog does not contain".to_owned());
        }
        if !has_pair(&target, ["PARTITION", "BY"])
            || c.is_any_word(&["ANALYZE", "CHECK", "COALESCE", "OPTIMIZE", "REBUILD", "REPAIR"])
        {
            return Ok(None);
        }
        let existing = defined_partitions(&target);
        let defined = defined_partitions(&tokens);
        let both_have = |words| has_pair(&tokens, words) && has_pair(&target, words);
        let is_needed = if c.is_word("ADD") {
            let is_unbounded = target.iter().any(|token| token.is_word("MAXVALUE"));
            let missing = Vec::from_iter(defined.iter().filter(|name| !existing.contains(name)));
            if !missing.is_empty() && missing.len() < defined.len() {
                return Err(format!(
                    "the target table has some of the new partitions, but not {}",
                    missing[0]
                ));
            }
            !missing.is_empty()
                && ((both_have(["LESS", "THAN"]) && !is_unbounded) || both_have(["VALUES", "IN"]))
        } else if c.is_word("REORGANIZE") && both_have(["LESS", "THAN"]) {
            // The server rejects ranges that do not cover the previous ones, so no row is lost.
            let names = tokens.iter().skip(2).take_while(|token| !token.is_word("INTO"));
            let replaced = Vec::from_iter(names.filter_map(|token| Some(token.identifier()?.to_lowercase())));
            replaced.iter().all(|name| existing.contains(name))
                && defined.iter().all(|name| replaced.contains(name) || !existing.contains(name))
        } else if c.is_word("REMOVE") {
            true
        } else {
            return Err("the partitions of the target table hold the rows of all shards".to_owned());
        };
        Ok(is_needed.then(|| text.to_owned()))
    }
}

fn has_pair(tokens: &[Token<'_>], [first, second]: [&str; 2]) -> bool {
    tokens.windows(2).any(|pair| pair[0].is_word(first) && pair[1].is_word(second))
}

/// Returns the lower-case names of the RANGE and LIST partitions that a statement defines.
fn defined_partitions(tokens: &[Token<'_>]) -> Vec<String> {
    let definitions = tokens.windows(3).filter(|run| run[0].is_word("PARTITION") && run[2].is_word("VALUES"));
    definitions.filter_map(|run| Some(run[1].identifier()?.to_lowercase())).collect()
}
