//! Converts storage engines, so that target tables are transactional even if the source tables are not.

use std::borrow::Cow;

use crate::lex::{Cursor, Token, TokenKind, tokenize};
use crate::model::{TableDefaults, TableModel};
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
    let mut c = Cursor::new(&tokens);
    let creates = c.eat_word("CREATE");
    if (!creates && !c.eat_word("ALTER")) || !tokens.iter().take(5).any(|t| t.is_word("TABLE")) {
        return Cow::Borrowed(sql);
    }
    let mut changes: Vec<(usize, usize, String)> = Vec::new();
    if let Some((at, column)) = creates.then(|| missing_auto_increment_index(sql, &tokens)).flatten() {
        on_change(&format!(
            "AUTO_INCREMENT column {column} is not the first column of any index, so it gets its own index"
        ));
        changes.push((at, at, format!("KEY ({}), ", quote_identifier(&column))));
    }
    let named = |i: usize| engine_option(&tokens[i..]).is_some_and(|(_, name)| becomes_innodb(&name));
    let converts = (0..tokens.len()).any(named);
    while let Some(token) = c.peek() {
        let rest = &tokens[c.index()..];
        c.take();
        if let Some((value, name)) = engine_option(rest) {
            if becomes_innodb(&name) {
                on_change(&format!("ENGINE={name}"));
                changes.push((value.start, value.end, "InnoDB".to_owned()));
            }
        } else if token.is_word("ROW_FORMAT") {
            // FIXED is a MyISAM format, and PAGE is an Aria format.
            if let Some(value) = option_value(rest).filter(|v| v.is_word("FIXED") || v.is_word("PAGE")) {
                changes.push((value.start, value.end, "DEFAULT".to_owned()));
            }
        } else if token.is_word("KEY_BLOCK_SIZE") {
            // The other engines count in bytes, while InnoDB counts in KiB.
            let value = option_value(rest).filter(|v| v.text.parse::<u64>().is_ok_and(|n| n > 16));
            changes.extend(value.map(|value| (value.start, value.end, "0".to_owned())));
        } else if contains_ignoring_case(&NON_INNODB_OPTIONS, token.text) && token.kind == TokenKind::Word {
            changes.extend(option_value(rest).map(|value| (token.start, value.end, INNODB.to_owned())));
        } else if converts && (token.is_word("DATA") || token.is_word("INDEX")) {
            // The directory is a path on the source host.
            let directory = rest.get(1).is_some_and(|t| t.is_word("DIRECTORY"));
            let value = option_value(&rest[1..]).filter(|_| directory);
            changes.extend(value.map(|value| (token.start, value.end, INNODB.to_owned())));
        }
    }
    if changes.is_empty() {
        return Cow::Borrowed(sql);
    }
    changes.sort_by_key(|change| change.0);
    let (mut out, mut at) = (String::with_capacity(sql.len() + 32), 0);
    for (start, end, text) in changes {
        if start >= at {
            out.push_str(&sql[at..start]);
            out.push_str(&text);
            at = end;
        }
    }
    out.push_str(&sql[at..]);
    Cow::Owned(out)
}

/// Returns the value of the table option that starts at the first token.
fn option_value<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<&'t Token<'a>> {
    tokens.iter().skip(1).find(|t| !t.is_punct('='))
}

/// Returns the value token and the engine name if `tokens` start with an ENGINE option.
fn engine_option<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<(&'t Token<'a>, Cow<'a, str>)> {
    let value = tokens.first().filter(|t| t.is_word("ENGINE")).and_then(|_| option_value(tokens))?;
    Some((value, value.identifier().or_else(|| value.string_value())?))
}

/// Finds an AUTO_INCREMENT column that is not the first column of any index, which InnoDB rejects. Returns
/// the byte offset at which an index can be inserted, and the column name.
fn missing_auto_increment_index(sql: &str, tokens: &[Token<'_>]) -> Option<(usize, String)> {
    let counts = tokens.iter().any(|t| t.is_word("AUTO_INCREMENT"));
    let model = counts
        .then(|| TableModel::parse_create(sql, SqlMode::default(), "", &TableDefaults::default()).ok())
        .flatten()?;
    let column = model.grouped_auto_increment_column()?.to_owned();
    Some((tokens.iter().find(|t| t.is_punct('('))?.end, column))
}

impl TableModel {
    /// Returns the AUTO_INCREMENT column if it is indexed, but never as the first column. Each group of rows
    /// then has its own sequence, which only non-transactional engines support.
    pub fn grouped_auto_increment_column(&self) -> Option<&str> {
        let column = self.columns.iter().find(|c| c.auto_increment)?;
        let begins = |key: &crate::model::Key| {
            key.parts
                .first()
                .and_then(|part| part.column.as_deref())
                .is_some_and(|name| column.is_named(name))
        };
        let in_key = self.keys.iter().flat_map(|k| &k.parts).filter_map(|p| p.column.as_deref());
        let second = in_key.into_iter().any(|name| column.is_named(name)) && !self.keys.iter().any(begins);
        second.then_some(column.name.as_str())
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
