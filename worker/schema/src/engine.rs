//! Converts storage engines, so that target tables are transactional even if the source tables are not.

use std::borrow::Cow;

use crate::alter_table::AlterTable;
use crate::lex::{TextEdit, Token, TokenKind, apply_edits, tokenize};
use crate::model::{KeyPart, TableDefaults, TableModel};
use crate::quote::quote_identifier;
use crate::sql_mode::SqlMode;

const TRANSACTIONAL_ENGINES: [&str; 5] = ["InnoDB", "RocksDB", "TokuDB", "ndbcluster", "NDB"];
/// Non-transactional engines that store their own rows and write them to the binlog, as InnoDB does.
const CONVERTIBLE_ENGINES: [&str; 6] = ["MyISAM", "MEMORY", "HEAP", "Aria", "ARCHIVE", "CSV"];
/// Table options of other engines that InnoDB, or another server family, rejects.
const NON_INNODB_OPTIONS: [&str; 4] = ["PAGE_CHECKSUM", "TABLE_CHECKSUM", "TRANSACTIONAL", "INSERT_METHOD"];
const INNODB: &str = "ENGINE=InnoDB";

fn contains_ignoring_case(names: &[&str], word: &str) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(word))
}

/// Returns whether the storage engine supports transactions.
pub fn is_transactional(engine: &str) -> bool {
    contains_ignoring_case(&TRANSACTIONAL_ENGINES, engine)
}

/// Returns whether the storage engine is non-transactional and is replaced with InnoDB on the target.
pub fn becomes_innodb(engine: &str) -> bool {
    contains_ignoring_case(&CONVERTIBLE_ENGINES, engine)
}

/// Rewrites a CREATE or ALTER TABLE to use InnoDB instead of a non-transactional engine, and replaces the
/// options that InnoDB rejects. Calls `on_change` for each replaced engine and added index. All names in
/// `sql` must be quoted, as by [`crate::ddl::quote_names`].
pub fn convert_to_innodb<'s>(sql: &'s str, mut on_change: impl FnMut(&str)) -> Cow<'s, str> {
    let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return Cow::Borrowed(sql) };
    let creates = tokens.first().is_some_and(|t| t.is_word("CREATE"))
        && tokens.iter().take(5).any(|t| t.is_word("TABLE"));
    if !creates && AlterTable::from_tokens(&tokens).is_err() {
        return Cow::Borrowed(sql);
    }

    let mut changes = Vec::new();
    if creates && let Some((at, column)) = missing_auto_increment_index(sql, &tokens) {
        on_change(&format!(
            "AUTO_INCREMENT column {column} is not the first column of any index, so it gets its own index"
        ));
        changes.push(TextEdit::insert(at, format!("KEY ({}), ", quote_identifier(&column))));
    }

    // Partitions and indexes have these options too, so they are searched in all tokens.
    let is_converted_engine =
        |at: usize| engine_option(&tokens[at..]).is_some_and(|(_, name)| becomes_innodb(&name));
    let converts = (0..tokens.len()).any(is_converted_engine);
    for at in 1..tokens.len() {
        let rest = &tokens[at..];
        match engine_option(rest) {
            Some((value, name)) if becomes_innodb(&name) => {
                on_change(&format!("ENGINE={name}"));
                changes.push(TextEdit::replace(value, "InnoDB"));
            }
            Some(_) => {}
            None => changes.extend(replace_rejected_option(rest, converts)),
        }
    }
    apply_edits(sql, changes)
}

/// Replaces the option at the start of `tokens` if InnoDB rejects it. `converts` means that the statement names an
/// engine that becomes InnoDB.
fn replace_rejected_option(tokens: &[Token<'_>], converts: bool) -> Option<TextEdit> {
    let option = tokens.first().filter(|token| token.kind == TokenKind::Word)?;

    if option.is_word("ROW_FORMAT") {
        // FIXED is a MyISAM format, and PAGE is an Aria format, so InnoDB gets its default format instead.
        let value = option_value(tokens).filter(|value| value.is_word("FIXED") || value.is_word("PAGE"))?;
        Some(TextEdit::replace(value, "DEFAULT"))
    } else if option.is_word("KEY_BLOCK_SIZE") {
        // The other engines count in bytes, while InnoDB counts in KiB, so a value above 16 is reset to 0.
        let value = option_value(tokens).filter(|value| value.text.parse::<u64>().is_ok_and(|n| n > 16))?;
        Some(TextEdit::replace(value, "0"))
    } else if contains_ignoring_case(&NON_INNODB_OPTIONS, option.text) {
        // The option is overwritten with `ENGINE=InnoDB` instead of being removed, so the list of options stays valid.
        Some(TextEdit::new(option.start..option_value(tokens)?.end, INNODB))
    } else if converts
        && (option.is_word("DATA") || option.is_word("INDEX"))
        && tokens.get(1)?.is_word("DIRECTORY")
    {
        // The directory is a path on the source host, so the option is overwritten in the same way.
        Some(TextEdit::new(option.start..option_value(&tokens[1..])?.end, INNODB))
    } else {
        None
    }
}

/// Returns the value of the table option that starts at the first token.
fn option_value<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<&'t Token<'a>> {
    tokens.iter().skip(1).find(|t| !t.is_punct('='))
}

/// Returns the value token and the engine name if `tokens` start with an ENGINE option.
fn engine_option<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<(&'t Token<'a>, Cow<'a, str>)> {
    if !tokens.first()?.is_word("ENGINE") {
        return None;
    }
    let value = option_value(tokens)?;
    Some((value, value.identifier().or_else(|| value.string_value())?))
}

/// Finds an AUTO_INCREMENT column that is not the first column of any index, which InnoDB rejects. Returns
/// the byte offset at which an index can be inserted, and the column name.
fn missing_auto_increment_index(sql: &str, tokens: &[Token<'_>]) -> Option<(usize, String)> {
    if !tokens.iter().any(|t| t.is_word("AUTO_INCREMENT")) {
        return None;
    }
    let model = TableModel::parse_create(sql, SqlMode::default(), "", &TableDefaults::default()).ok()?;
    let column = model.grouped_auto_increment_column()?.to_owned();
    Some((tokens.iter().find(|t| t.is_punct('('))?.end, column))
}

impl TableModel {
    /// Returns the AUTO_INCREMENT column if it is indexed, but never as the first column. Each group of rows
    /// then has its own sequence, which only non-transactional engines support.
    pub fn grouped_auto_increment_column(&self) -> Option<&str> {
        let column = self.columns.iter().find(|c| c.auto_increment)?;
        let is_column = |part: &KeyPart| part.column.as_deref().is_some_and(|name| column.is_named(name));

        let is_indexed = self.keys.iter().flat_map(|key| &key.parts).any(is_column);
        let starts_index = self.keys.iter().filter_map(|key| key.parts.first()).any(is_column);
        (is_indexed && !starts_index).then_some(column.name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engines_without_transactions_become_innodb() {
        for (sql, expected) in [
            (
                "CREATE TABLE `t` (`engine` int COMMENT 'ENGINE=MyISAM') ENGINE=MyISAM CHECKSUM=1 ROW_FORMAT=FIXED PACK_KEYS=0",
                "CREATE TABLE `t` (`engine` int COMMENT 'ENGINE=MyISAM') ENGINE=InnoDB CHECKSUM=1 ROW_FORMAT=DEFAULT PACK_KEYS=0",
            ),
            (
                "CREATE TABLE `t` (`a` int) ENGINE=Aria PAGE_CHECKSUM=1 TRANSACTIONAL=0 ROW_FORMAT=PAGE DATA DIRECTORY='/x'",
                "CREATE TABLE `t` (`a` int) ENGINE=InnoDB ENGINE=InnoDB ENGINE=InnoDB ROW_FORMAT=DEFAULT ENGINE=InnoDB",
            ),
            (
                "ALTER TABLE `t` ADD `a` int, engine 'memory', KEY_BLOCK_SIZE=1024, DEFAULT CHARSET=utf8mb4",
                "ALTER TABLE `t` ADD `a` int, engine InnoDB, KEY_BLOCK_SIZE=0, DEFAULT CHARSET=utf8mb4",
            ),
            (
                "CREATE TABLE `t` (`a` int) ENGINE=MyISAM PARTITION BY HASH (`a`) (PARTITION `p` ENGINE = MyISAM)",
                "CREATE TABLE `t` (`a` int) ENGINE=InnoDB PARTITION BY HASH (`a`) (PARTITION `p` ENGINE = InnoDB)",
            ),
            (
                "CREATE TABLE `t` (`g` int, `n` int AUTO_INCREMENT, PRIMARY KEY (`g`,`n`)) ENGINE=MyISAM",
                "CREATE TABLE `t` (KEY (`n`), `g` int, `n` int AUTO_INCREMENT, PRIMARY KEY (`g`,`n`)) ENGINE=InnoDB",
            ),
        ] {
            assert_eq!(convert_to_innodb(sql, |_| {}), expected);
        }
        for same in [
            "CREATE TABLE `t` (`a` int AUTO_INCREMENT PRIMARY KEY) ENGINE=InnoDB ROW_FORMAT=COMPRESSED KEY_BLOCK_SIZE=8 DATA DIRECTORY='/x'",
            "CREATE TABLE `t` (`a` int) ENGINE=ROCKSDB",
            "CREATE TABLE `t` (`a` int) ENGINE=BLACKHOLE",
            "CREATE DATABASE `engine`",
            "DROP TABLE `t`",
        ] {
            assert_eq!(convert_to_innodb(same, |what| panic!("{what}")), same);
        }
    }
}
