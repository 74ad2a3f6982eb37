//! Compares a model that was built from DDL with the model of the server's SHOW CREATE TABLE.
use dm_schema::lex::{TokenKind, tokenize};
use dm_schema::{Column, Key, SqlMode, TableModel, TypeKind};
use dm_tests::Flavor;

/// Describes the first difference between the tracked model and the server's definition.
pub(super) fn difference(ours: &TableModel, shown: &TableModel, flavor: Flavor) -> Option<String> {
    if ours.columns.len() != shown.columns.len() {
        let names = |m: &TableModel| m.columns.iter().map(|c| c.name.clone()).collect::<Vec<_>>();
        return Some(format!("columns {:?} are {:?}", names(ours), names(shown)));
    }
    for (a, b) in ours.columns.iter().zip(&shown.columns) {
        let (one, two) = (describe_column(a, flavor), describe_column(b, flavor));
        if one != two {
            return Some(format!("column {one} is {two}"));
        }
        let differs = |x: &Option<String>, y: &Option<String>| x.is_some() && y.is_some() && x != y;
        if differs(&a.collation, &b.collation) && a.ty.kind.has_charset() {
            return Some(format!("collation of {} {:?} is {:?}", a.name, a.collation, b.collation));
        }
        let (one, two) = (DefaultValue::for_column(a), DefaultValue::for_column(b));
        if one != two {
            return Some(format!("default of {} {:?} {one:?} is {:?} {two:?}", a.name, a.default, b.default));
        }
    }
    let (one, two) = (normalised_keys(ours), normalised_keys(shown));
    if one != two {
        return Some(format!("keys {one:?} are {two:?}"));
    }
    let (one, two) = (describe_foreign_keys(ours), describe_foreign_keys(shown));
    if one != two {
        return Some(format!("foreign keys {one:?} are {two:?}"));
    }
    (ours.system_versioned != shown.system_versioned).then(|| "system versioning differs".to_owned())
}

fn describe_column(c: &Column, flavor: Flavor) -> String {
    use TypeKind::*;
    let mut kind = c.ty.kind;
    let mut charset = c.charset.clone().filter(|_| kind.has_charset());
    if kind == Json && flavor == Flavor::MariaDb {
        (kind, charset) = (LongText, Some("utf8mb4".to_owned()));
    }
    let (length, decimals) = match kind {
        // Ignore display widths, and lengths that the type implies.
        kind if kind.is_integer() || kind == Year => (None, None),
        TinyBlob | Blob | MediumBlob | LongBlob | TinyText | Text | MediumText | LongText => (None, None),
        Decimal => (c.ty.length.or(Some(10)), c.ty.decimals.or(Some(0))),
        Char | Binary | Bit => (c.ty.length.or(Some(1)), None),
        Time | DateTime | Timestamp => (c.ty.length.or(Some(0)), None),
        Vector => (c.ty.length.or(Some(2048)), None),
        _ => (c.ty.length, c.ty.decimals),
    };
    format!(
        "{} {kind:?}({length:?},{decimals:?}) unsigned={} {:?} nullable={} charset={charset:?} {:?} invisible={} auto={} \
         on_update={}",
        c.name,
        c.ty.unsigned,
        c.ty.labels,
        c.nullable,
        c.generated,
        c.invisible,
        c.auto_increment,
        c.on_update_now
    )
}

fn normalised_keys(model: &TableModel) -> Vec<Key> {
    let mut keys = model.keys.clone();
    keys.sort_by_key(|k| k.name.to_lowercase());
    for key in &mut keys {
        key.name = key.name.to_lowercase();
        key.implicit = false;
        for part in &mut key.parts {
            part.column = part.column.as_ref().map(|c| c.to_lowercase());
        }
    }
    keys
}

fn describe_foreign_keys(model: &TableModel) -> Vec<String> {
    let mut all: Vec<String> = model
        .foreign_keys
        .iter()
        .map(|f| {
            let schema = f.parent_schema.as_deref().unwrap_or(&model.name.schema);
            format!("{:?} {:?} {schema}.{} {}", f.name, f.columns, f.parent_table, f.cascades)
        })
        .collect();
    all.sort();
    all
}

/// A default, as far as it can be compared as text.
#[derive(Debug)]
enum DefaultValue {
    None,
    Text(String),
    Number(f64),
    /// An expression or a bit literal, of which only the presence is compared.
    Other,
}

impl PartialEq for DefaultValue {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (DefaultValue::None, DefaultValue::None) => true,
            (DefaultValue::None, _) | (_, DefaultValue::None) => false,
            (DefaultValue::Other, _) | (_, DefaultValue::Other) => true,
            (DefaultValue::Text(a), DefaultValue::Text(b)) => a == b,
            (DefaultValue::Number(a), DefaultValue::Number(b)) => a == b,
            (DefaultValue::Text(a), DefaultValue::Number(b))
            | (DefaultValue::Number(b), DefaultValue::Text(a)) => a.parse() == Ok(*b),
        }
    }
}

impl DefaultValue {
    fn for_column(column: &Column) -> Self {
        let Some(text) = &column.default else { return DefaultValue::None };
        let Ok(tokens) = tokenize(text, SqlMode::default()) else { return DefaultValue::Other };
        let [.., last] = tokens.as_slice() else { return DefaultValue::Other };
        let numeric = column.ty.kind.is_integer()
            || column.ty.kind.is_float()
            || matches!(column.ty.kind, TypeKind::Decimal | TypeKind::Year);
        match (tokens.len(), last.kind) {
            (1, TokenKind::Word) if last.is_word("NULL") => DefaultValue::None,
            (1, TokenKind::Word) if last.is_word("TRUE") => DefaultValue::Number(1.0),
            (1, TokenKind::Word) if last.is_word("FALSE") => DefaultValue::Number(0.0),
            (2, TokenKind::Str { .. }) if tokens[0].kind != TokenKind::Introducer => DefaultValue::Other,
            (1 | 2, TokenKind::Str { .. }) => {
                let value = last.string_value().unwrap_or_default().into_owned();
                match value.parse() {
                    Ok(number) if numeric => DefaultValue::Number(number),
                    // The server pads a BINARY default with zero bytes.
                    _ if column.ty.kind == TypeKind::Binary => {
                        DefaultValue::Text(value.trim_end_matches('\0').to_owned())
                    }
                    _ => DefaultValue::Text(value),
                }
            }
            (1, TokenKind::Number) => last.text.parse().map_or(DefaultValue::Other, DefaultValue::Number),
            (2, TokenKind::Number) if tokens[0].is_punct('-') => {
                last.text.parse::<f64>().map_or(DefaultValue::Other, |n| DefaultValue::Number(-n))
            }
            _ => DefaultValue::Other,
        }
    }
}
