//! Translates the options of tables and databases. They affect how rows are stored, not their values.
use super::{
    edits::Edits,
    outline::Outline,
    servers::{ServerVersion, Servers, Syntax},
};
use crate::{lex::TokenKind, quote::quote_identifier};

const PAGE_COMPRESSION: &str = "page compression";

/// Translates the table options. Encryption is never dropped: a target that cannot encrypt has to reject the table.
pub(super) fn adapt_table_options(edits: &mut Edits<'_, '_>, servers: &Servers, outline: &Outline) {
    let to_mysql = servers.is_to_mysql();
    let to_mariadb = servers.is_to_mariadb();
    let has_attributes = servers.target.supports(Syntax::EngineAttributes);

    for at in outline.options(edits) {
        // MariaDB prints the options that InnoDB defines in backticks, so any token before `=` may name an option.
        if edits.tokens[at].kind != TokenKind::Word && !edits.is_punct(at + 1, '=') {
            continue;
        }

        let option = at..edits.option_value_index(at) + 1;
        let value = edits.name(option.end - 1).to_ascii_uppercase();
        match (edits.name(at).to_ascii_uppercase().as_str(), value.as_str()) {
            ("PAGE_COMPRESSED", _) if to_mysql => edits.omit(option, PAGE_COMPRESSION),
            ("ENCRYPTED", "YES") if to_mysql => edits.replace(option, "ENCRYPTION='Y'"),
            ("PAGE_COMPRESSION_LEVEL" | "ENCRYPTED" | "ENCRYPTION_KEY_ID", _) if to_mysql => {
                edits.remove(option)
            }
            ("COMPRESSION", _) if to_mariadb => edits.omit(option, PAGE_COMPRESSION),
            ("ENCRYPTION", "Y") if to_mariadb => edits.replace(option, "ENCRYPTED=YES"),
            ("ENCRYPTION", _) | ("STORAGE", "DISK" | "MEMORY") | ("WITH" | "WITHOUT", "VALIDATION")
                if to_mariadb =>
            {
                edits.remove(option);
            }
            ("SECONDARY_ENGINE", _) if !has_attributes => edits.omit(option, "the secondary engine"),
            ("AUTOEXTEND_SIZE", _) if !has_attributes => edits.remove(option),
            _ => {}
        }
    }

    // Columns, indexes and partitions can have engine attributes and tablespaces too, so all tokens are searched.
    for at in 1..edits.tokens.len() {
        if !has_attributes && edits.is_any_word(at, &["ENGINE_ATTRIBUTE", "SECONDARY_ENGINE_ATTRIBUTE"]) {
            edits.omit(at..edits.option_value_index(at) + 1, "engine attributes");
        } else if edits.is_words(at, &["TABLESPACE"]) && !edits.is_any_word(at - 1, &["DISCARD", "IMPORT"]) {
            adapt_tablespace(edits, servers, at);
        }
    }
}

/// Removes the TABLESPACE option at token `at` if the source ignored it or the target cannot use the
/// tablespace.
fn adapt_tablespace(edits: &mut Edits<'_, '_>, servers: &Servers, at: usize) {
    let option = at..edits.option_value_index(at) + 1;
    let name = edits.name(option.end - 1);

    // MariaDB parses the option and ignores it, so the source's table is not in that tablespace either.
    if matches!(servers.source, ServerVersion::MariaDb(_)) {
        return edits.remove(option);
    }
    if name == "innodb_file_per_table" {
        return;
    }

    let is_mysql = matches!(servers.target, ServerVersion::MySql(_));
    let exists = is_mysql && (name == "innodb_system" || servers.tablespaces.contains(&name));
    let is_partitioned = edits.tokens.iter().any(|token| token.is_word("PARTITION"));
    if !exists || (is_partitioned && !servers.target.supports(Syntax::PartitionsInSharedTablespaces)) {
        edits.omit(option, &format!("tablespace {}", quote_identifier(&name)));
    }
}

/// Translates a CREATE DATABASE or ALTER DATABASE, and leaves any other statement unchanged.
pub(super) fn adapt_database_options(edits: &mut Edits<'_, '_>, servers: &Servers) {
    let mut c = edits.cursor(0);
    while c.eat_any_word(&["CREATE", "ALTER", "OR", "REPLACE"]) {}
    if !c.eat_any_word(&["DATABASE", "SCHEMA"]) {
        return;
    }

    for at in c.index()..edits.tokens.len() {
        let end = edits.option_value_index(at) + 1;
        if edits.is_words(at, &["COMMENT"]) && servers.is_to_mysql() {
            edits.omit(at..end, "the comment of a database");
        } else if edits.is_words(at, &["ENCRYPTION"])
            && edits.name(end - 1).eq_ignore_ascii_case("N")
            && !servers.target.supports(Syntax::DatabaseEncryption)
        {
            edits.remove(at - usize::from(edits.is_words(at - 1, &["DEFAULT"]))..end);
        }
    }
}
