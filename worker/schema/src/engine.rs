//! Storage engines: the target's tables take part in transactions, also where the source's do not.

use std::borrow::Cow;

use crate::lex::{Cursor, Token, TokenKind, tokenize};
use crate::model::{TableDefaults, TableModel};
use crate::quote::quote_identifier;
use crate::sql_mode::SqlMode;

const TRANSACTIONAL: [&str; 5] = ["InnoDB", "RocksDB", "TokuDB", "ndbcluster", "NDB"];
/// Their rows are in their own tables and in the binlog, as those of InnoDB.
const PLAIN: [&str; 6] = ["MyISAM", "MEMORY", "HEAP", "Aria", "ARCHIVE", "CSV"];
/// Options of other engines that InnoDB, or another family, refuses.
const OPTIONS: [&str; 4] = ["PAGE_CHECKSUM", "TABLE_CHECKSUM", "TRANSACTIONAL", "INSERT_METHOD"];
const INNODB: &str = "ENGINE=InnoDB";

fn one_of(names: &[&str], engine: &str) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(engine))
}

/// Whether tables of an engine take part in transactions.
pub fn is_transactional(engine: &str) -> bool {
    one_of(&TRANSACTIONAL, engine)
}

/// Whether tables of an engine have no transactions, and become InnoDB at the target.
pub fn becomes_innodb(engine: &str) -> bool {
    one_of(&PLAIN, engine)
}

/// A definition, or its change, for a target whose tables are InnoDB: other engines' names and options are replaced, each reported to
/// `replaced`. Text with all names in quotes, as [`crate::ddl::quote_names`] gives it.
pub fn with_innodb<'s>(sql: &'s str, mut replaced: impl FnMut(&str)) -> Cow<'s, str> {
    let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return Cow::Borrowed(sql) };
    let mut c = Cursor::new(&tokens);
    let creates = c.eat_word("CREATE");
    if (!creates && !c.eat_word("ALTER")) || !tokens.iter().take(5).any(|t| t.is_word("TABLE")) {
        return Cow::Borrowed(sql);
    }
    let mut changes: Vec<(usize, usize, String)> = Vec::new();
    if let Some((at, column)) = creates.then(|| counted_in_groups(sql, &tokens)).flatten() {
        replaced(&format!(
            "AUTO_INCREMENT column {column} in the second place of a key gets a key of its own"
        ));
        changes.push((at, at, format!("KEY ({}), ", quote_identifier(&column))));
    }
    let named = |i: usize| engine_of(&tokens[i..]).is_some_and(|(_, name)| becomes_innodb(&name));
    let converts = (0..tokens.len()).any(named);
    while let Some(token) = c.peek() {
        let here = &tokens[c.index()..];
        c.take();
        if let Some((value, name)) = engine_of(here) {
            if becomes_innodb(&name) {
                replaced(&format!("ENGINE={name}"));
                changes.push((value.start, value.end, "InnoDB".to_owned()));
            }
        } else if token.is_word("ROW_FORMAT") {
            // FIXED of MyISAM, PAGE of Aria.
            if let Some(value) = value_of(here).filter(|v| v.is_word("FIXED") || v.is_word("PAGE")) {
                changes.push((value.start, value.end, "DEFAULT".to_owned()));
            }
        } else if token.is_word("KEY_BLOCK_SIZE") {
            // In bytes there, in KiB here.
            let value = value_of(here).filter(|v| v.text.parse::<u64>().is_ok_and(|n| n > 16));
            changes.extend(value.map(|value| (value.start, value.end, "0".to_owned())));
        } else if one_of(&OPTIONS, token.text) && token.kind == TokenKind::Word {
            changes.extend(value_of(here).map(|value| (token.start, value.end, INNODB.to_owned())));
        } else if converts && (token.is_word("DATA") || token.is_word("INDEX")) {
            // Of the source's disk.
            let directory = here.get(1).is_some_and(|t| t.is_word("DIRECTORY"));
            let value = value_of(&here[1..]).filter(|_| directory);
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

/// The value of the option that begins these tokens.
fn value_of<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<&'t Token<'a>> {
    tokens.iter().skip(1).find(|t| !t.is_punct('='))
}

fn engine_of<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<(&'t Token<'a>, Cow<'a, str>)> {
    let value = tokens.first().filter(|t| t.is_word("ENGINE")).and_then(|_| value_of(tokens))?;
    Some((value, value.identifier().or_else(|| value.string_value())?))
}

/// The AUTO_INCREMENT column that no key begins with, which InnoDB refuses, and where in the text a key can be added.
fn counted_in_groups(sql: &str, tokens: &[Token<'_>]) -> Option<(usize, String)> {
    let counts = tokens.iter().any(|t| t.is_word("AUTO_INCREMENT"));
    let model = counts
        .then(|| TableModel::parse_create(sql, SqlMode::default(), "", &TableDefaults::default()).ok())
        .flatten()?;
    let column = model.counted_in_groups()?.to_owned();
    Some((tokens.iter().find(|t| t.is_punct('('))?.end, column))
}

impl TableModel {
    /// Its AUTO_INCREMENT column where no key begins with it: each group of rows has numbers of its own, which only engines without
    /// transactions know.
    pub fn counted_in_groups(&self) -> Option<&str> {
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
            assert_eq!(with_innodb(sql, |_| {}), expected);
        }
        for same in [
            "CREATE TABLE `t` (`a` int AUTO_INCREMENT PRIMARY KEY) ENGINE=InnoDB ROW_FORMAT=COMPRESSED KEY_BLOCK_SIZE=8 DATA DIRECTORY='/x'",
            "CREATE TABLE `t` (`a` int) ENGINE=ROCKSDB",
            "CREATE TABLE `t` (`a` int) ENGINE=BLACKHOLE",
            "CREATE DATABASE `engine`",
            "DROP TABLE `t`",
        ] {
            assert_eq!(with_innodb(same, |what| panic!("{what}")), same);
        }
    }
}
