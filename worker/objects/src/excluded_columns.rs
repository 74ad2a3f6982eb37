//! Finds the objects that use a column which the task excludes.
//!
//! A server accepts a stored program with an unknown column and fails only when the program runs, so a rehearsal on the
//! target cannot find these objects.
use dm_proto::config::TransformConfig;
use dm_schema::{
    TableName,
    lex::{Token, TokenKind, tokenize_or_empty},
    quote_identifier,
};

use super::{
    definition::Definition,
    routes::{DottedName, dotted_names},
};

/// Returns the qualified name of an excluded column on which an object has this `dependence`.
pub(crate) fn find_excluded_column(
    transform: &TransformConfig,
    object: &Definition,
    dependence: Dependence,
) -> Option<String> {
    transform.tables.iter().find_map(|entry| {
        let table = TableName::new(&entry.schema, &entry.table);
        let is_used = |column: &&String| find_dependence(object, &table, column) == Some(dependence);
        let column = entry.excluded_columns.iter().find(is_used)?;
        Some(format!("{table}.{}", quote_identifier(column)))
    })
}

/// How a statement depends on a column, in ascending order of certainty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dependence {
    /// The statement uses all columns of the table, through `*` or an INSERT without a column list.
    AllColumns,
    ByName,
}

fn find_dependence(object: &Definition, table: &TableName, column: &str) -> Option<Dependence> {
    let home = &object.key.name.schema;
    let fires_on_table = object
        .firing
        .as_ref()
        .is_some_and(|firing| is_same_name(home, &table.schema) && is_same_name(&firing.table, &table.table));
    let search = ColumnSearch { home, table, column, fires_on_table };

    let tokens = object.tokens();
    let mut found = search.in_program(&tokens);
    // The strings of a program with EXECUTE can be dynamic SQL, so they are searched too.
    if tokens.iter().any(|token| token.is_word("EXECUTE")) {
        for text in tokens.iter().filter_map(Token::string_value) {
            found = found.max(search.in_program(&tokenize_or_empty(&text, object.settings.lexer_mode())));
        }
    }
    found
}

fn is_same_name(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase()
}

struct ColumnSearch<'a> {
    /// The database in which the object resolves an unqualified table.
    home: &'a str,
    table: &'a TableName,
    column: &'a str,
    /// The object is a trigger in which OLD and NEW are rows of the table.
    fires_on_table: bool,
}

impl ColumnSearch<'_> {
    fn in_program(&self, tokens: &[Token<'_>]) -> Option<Dependence> {
        tokens.split(|token| token.is_punct(';')).filter_map(|statement| self.in_statement(statement)).max()
    }

    /// A server prints a view with `*` expanded, so such a view names the column too.
    fn in_statement(&self, tokens: &[Token<'_>]) -> Option<Dependence> {
        let names = dotted_names(tokens);
        let references = Vec::from_iter(names.iter().filter(|name| self.is_table(name)));

        // These names qualify the table's columns. A keyword after the table is taken for an alias, which does no harm.
        let mut qualifiers = Vec::new();
        if self.fires_on_table {
            qualifiers.extend(["OLD".to_owned(), "NEW".to_owned()]);
        }
        for reference in &references {
            qualifiers.push(self.table.table.clone());
            let alias = following_tokens(tokens, reference).iter().find(|token| !token.is_word("AS"));
            qualifiers.extend(alias.and_then(Token::identifier).map(String::from));
        }
        let is_qualifier = |name: &str| qualifiers.iter().any(|known| is_same_name(known, name));

        let is_column = |name: &DottedName| match name.parts.as_slice() {
            [.., qualifier, column] => is_same_name(column, self.column) && is_qualifier(qualifier),
            [column] => {
                let is_alias_or_variable = tokens[..name.first]
                    .last()
                    .is_some_and(|token| token.is_word("AS") || token.is_punct('@'));
                is_same_name(column, self.column) && !references.is_empty() && !is_alias_or_variable
            }
            [] => false,
        };
        if names.iter().any(is_column) {
            return Some(Dependence::ByName);
        }

        let selects_all = (1..tokens.len()).any(|at| match &tokens[..=at] {
            [.., table, dot, star] if dot.is_punct('.') && star.is_punct('*') => {
                table.identifier().is_some_and(|name| is_qualifier(&name))
            }
            [.., exists, _, _, _] if exists.is_word("EXISTS") => false,
            [.., select, star] => {
                star.is_punct('*') && (select.is_word("SELECT") || select.is_word("DISTINCT"))
            }
            _ => false,
        });
        let inserts_all = |reference: &&DottedName| {
            let is_written = tokens[..reference.first].last().is_some_and(|token| token.is_word("INTO"));
            let next = following_tokens(tokens, reference).first();
            is_written && next.is_some_and(|next| next.kind == TokenKind::Word && !next.is_word("SET"))
        };
        if (selects_all && !references.is_empty()) || references.iter().any(inserts_all) {
            return Some(Dependence::AllColumns);
        }
        None
    }

    fn is_table(&self, name: &DottedName) -> bool {
        let (schema, table) = match name.parts.as_slice() {
            [table] => (self.home, table),
            [schema, table] => (schema.as_str(), table),
            _ => return false,
        };
        is_same_name(schema, &self.table.schema) && is_same_name(table, &self.table.table)
    }
}

fn following_tokens<'t, 'a>(tokens: &'t [Token<'a>], name: &DottedName) -> &'t [Token<'a>] {
    &tokens[name.first + 2 * name.parts.len() - 1..]
}

#[cfg(test)]
mod tests {
    use dm_schema::SqlMode;

    use super::{Dependence::*, *};

    #[test]
    fn a_column_is_found_only_where_it_belongs_to_the_table() {
        let table = &TableName::new("shop", "customer");
        for (body, fires_on_table, expected) in [
            ("AS select `shop`.`customer`.`card` AS `c` from `shop`.`customer`", false, Some(ByName)),
            ("AS select `c`.`card` AS `c` from `shop`.`customer` `c`", false, Some(ByName)),
            ("AS select 'x' AS `card` from `shop`.`customer`", false, None),
            ("AS select `other`.`customer`.`card` AS `c` from `other`.`customer`", false, None),
            ("BEGIN UPDATE customer SET Card = NULL; END", false, Some(ByName)),
            ("SELECT d.card, @card FROM customer AS c JOIN deck d", false, None),
            ("BEGIN SELECT id FROM customer; SELECT card FROM deck; END", false, None),
            ("SET NEW.card = TRIM(NEW.card)", true, Some(ByName)),
            ("SET NEW.card = (SELECT name FROM customer)", false, None),
            ("INSERT INTO archive SELECT * FROM customer", false, Some(AllColumns)),
            ("SELECT id, c.* FROM customer c", false, Some(AllColumns)),
            ("INSERT INTO shop.customer VALUES (1, 2)", false, Some(AllColumns)),
            ("INSERT INTO customer (id) VALUES (1)", false, None),
            ("SELECT COUNT(*), 2 * 3, EXISTS (SELECT * FROM customer)", false, None),
        ] {
            let search = ColumnSearch { home: "shop", table, column: "card", fires_on_table };
            assert_eq!(search.in_program(&tokenize_or_empty(body, SqlMode::default())), expected, "{body}");
        }
    }
}
