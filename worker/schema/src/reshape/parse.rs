//! Parses the clauses of a rule.

use super::{
    CharsetRule, ReshapeError, TableRule,
    charset::option_value,
    column_edits::type_end,
    indexes::{AddedIndex, key_columns},
    types::{StatedAttributes, Widening, normalised},
};
use crate::{
    SqlMode, TableDefaults, TableModel, TypeKind,
    alter_table::{Added, AlterClause, ConstraintPrefix, Dropped, IndexKind, Operation, parse_clauses},
    charset::is_charset,
    dialect::{ColumnClause, Edits, Outline, attribute_value_range, default_value_range},
    lex::{TokenKind, tokenize},
    model::{parse_index, same_name},
    quote_identifier,
};

const MAX_IDENTIFIER_CHARS: usize = 64;
const INDEX_OPTIONS: [&str; 7] =
    ["USING", "COMMENT", "WITH", "VISIBLE", "INVISIBLE", "IGNORED", "KEY_BLOCK_SIZE"];

impl TableRule {
    /// Parses the rules. `alter` has clauses of ALTER TABLE.
    pub fn new(
        charset: Option<CharsetRule>,
        alter: &[String],
        excluded: &[String],
    ) -> Result<Self, ReshapeError> {
        if let Some(collation) = charset.as_ref().and_then(|rule| rule.collation.as_deref())
            && !(collation.starts_with("utf8mb4_") && is_plain_name(collation))
        {
            return Err(ReshapeError::InvalidRule(format!("`{collation}` is not a collation of utf8mb4")));
        }

        let mut rule = Self { charset, ..Self::default() };
        for column in excluded {
            if !rule.is_excluded(column) {
                rule.excluded.push(column.clone());
            }
        }
        for text in alter {
            rule.add_clauses(text)
                .map_err(|reason| ReshapeError::InvalidRule(format!("\"{text}\": {reason}")))?;
        }
        Ok(rule)
    }

    fn add_clauses(&mut self, text: &str) -> Result<(), String> {
        let tokens = tokenize(text, SqlMode::default()).map_err(|error| error.to_string())?;
        let clauses = parse_clauses(text).map_err(|error| error.to_string())?;
        let is_complete = clauses.last().is_some_and(|last| last.range.end == tokens.len());
        if !is_complete || tokens.iter().any(|token| token.is_punct(';')) {
            return Err("expected clauses of ALTER TABLE, such as MODIFY id BIGINT".to_owned());
        }

        for clause in &clauses {
            match clause.operation {
                Operation::Add(Added::Index(IndexKind::Primary | IndexKind::Unique)) => {
                    return Err("a unique key could reject rows that the source accepts".to_owned());
                }
                Operation::Drop(Dropped::Column) => {
                    return Err("a column is omitted with exclude-columns, not with DROP".to_owned());
                }
                Operation::Modify if !clause.is_conditional => self.add_widening(parse_widening(clause)?)?,
                Operation::Add(Added::Index(_)) if clause.constraint == ConstraintPrefix::Absent => {
                    self.add_index(parse_added_index(clause)?)?
                }
                _ => return Err("only MODIFY with a wider type and ADD INDEX are supported".to_owned()),
            }
        }
        Ok(())
    }

    fn add_widening(&mut self, widening: Widening) -> Result<(), String> {
        let column = quote_identifier(&widening.column);
        if self.is_excluded(&widening.column) {
            return Err(format!("column {column} is excluded"));
        }
        if self.widening(&widening.column).is_some() {
            return Err(format!("column {column} is modified twice"));
        }
        self.widenings.push(widening);
        Ok(())
    }

    fn add_index(&mut self, index: AddedIndex) -> Result<(), String> {
        if let Some(column) = self.excluded_in_key(&index.key) {
            return Err(format!("column {} is excluded", quote_identifier(column)));
        }
        if self.indexes.iter().any(|other| same_name(&other.key.name, &index.key.name)) {
            return Err(format!("two added indexes have the name {}", quote_identifier(&index.key.name)));
        }
        self.indexes.push(index);
        Ok(())
    }
}

fn parse_widening(clause: &AlterClause<'_>) -> Result<Widening, String> {
    const UNREADABLE: &str = "expected a column name and a data type after MODIFY";

    let name = clause.name().ok_or(UNREADABLE)?;
    let operands = clause.operands();
    let definition = operands.text(operands.index() + 1, clause.range.end);
    let create = format!("CREATE TABLE `t` ({} {definition})", quote_identifier(&name));

    let tokens = tokenize(&create, SqlMode::default()).map_err(|error| error.to_string())?;
    let edits = Edits::new(&create, &tokens);
    let outline = Outline::parse(&edits).ok_or(UNREADABLE)?;
    let located = outline.columns.first().ok_or(UNREADABLE)?;
    reject_other_attributes(&edits, located)?;

    let mut table = TableModel::parse_create(&create, SqlMode::default(), "", &TableDefaults::default())
        .map_err(|_| UNREADABLE)?;
    let column = table.columns.pop().ok_or(UNREADABLE)?;
    if !table.keys.is_empty() {
        return Err("SERIAL includes a unique key; use BIGINT UNSIGNED".to_owned());
    }
    if matches!(column.ty.kind, TypeKind::Json | TypeKind::Geometry) {
        return Err("JSON and the spatial types are not supported as wider types".to_owned());
    }
    let has_known_names = column.charset.as_deref().is_none_or(is_charset)
        && column.collation.as_deref().is_none_or(|name| is_plain_name(name) && column.charset.is_some());
    if !has_known_names {
        return Err("the character set or collation is unknown".to_owned());
    }

    let stated = StatedAttributes {
        nullable: located.nullability(&edits).map(|words| words.len() == 1),
        auto_increment: column.auto_increment,
        on_update_now: column.on_update_now,
        default: column.default,
    };
    Ok(Widening {
        column: name,
        ty: normalised(&column.ty),
        charset: column.charset,
        collation: column.collation,
        stated: Some(stated),
        is_original: false,
    })
}

/// Fails at an attribute that cannot be compared with the source's column. It would be ignored without notice.
fn reject_other_attributes(edits: &Edits<'_, '_>, column: &ColumnClause) -> Result<(), String> {
    let mut at = type_end(edits, column);
    if (column.name..at).any(|word| edits.is_words(word, &["ZEROFILL"])) {
        return Err("ZEROFILL is not supported".to_owned());
    }

    while at < column.clause.range.end {
        at = if edits.is_any_word(at, &["NOT", "NULL", "AUTO_INCREMENT"]) {
            at + 1
        } else if let Some(value) = option_value(edits, at) {
            value + 1
        } else if edits.is_words(at, &["ON", "UPDATE"]) {
            attribute_value_range(edits, column, at + 2).end
        } else if let Some(value) = default_value_range(edits, column).filter(|value| value.start == at + 1) {
            value.end
        } else {
            let word = edits.tokens[at].text;
            return Err(format!(
                "{word} is not supported: MODIFY changes only the type, and the rest is the source's"
            ));
        };
    }
    Ok(())
}

fn parse_added_index(clause: &AlterClause<'_>) -> Result<AddedIndex, String> {
    let mut key =
        parse_index(&mut clause.after_verb()).ok_or("expected the columns of the index in parentheses")?;
    if key.parts.iter().any(|part| part.column.is_none()) {
        return Err("an added index can only have columns, not expressions".to_owned());
    }

    // The server's own name would depend on the source's indexes, which can change.
    if key.name.is_empty() {
        let columns: Vec<&str> = key_columns(&key).collect();
        key.name = columns.join("_").chars().take(MAX_IDENTIFIER_CHARS).collect();
    }

    let mut c = clause.operands();
    while !c.at_end() && !c.is_punct('(') {
        c.take();
    }
    c.skip_parens();
    let options = &clause.tokens()[c.index() - clause.range.start..];
    let has_only_options = options.is_empty()
        || (c.is_any_word(&INDEX_OPTIONS)
            && options.iter().all(|token| !matches!(token.kind, TokenKind::Punct(_)) || token.is_punct('=')));
    if !has_only_options {
        return Err("expected index options after the columns of the index".to_owned());
    }
    Ok(AddedIndex { key, options: c.text(c.index(), clause.range.end) })
}

/// Returns whether a name can be written into SQL without quotes.
fn is_plain_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
