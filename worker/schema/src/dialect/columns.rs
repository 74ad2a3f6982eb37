//! Translates column attributes.
use super::{
    defaults,
    edits::Edits,
    outline::{ColumnClause, Outline},
    servers::{ServerVersion, Servers, Syntax},
};
use crate::quote::quote_identifier;

pub(super) const INVISIBLE_COLUMNS: &str = "the INVISIBLE attribute of columns";

/// Translates one column definition.
pub(super) fn adapt_column(edits: &mut Edits<'_, '_>, servers: &Servers, column: &ColumnClause) {
    let target = servers.target;
    for &at in &column.attributes {
        let word = at..at + 1;
        let with_value = at..edits.option_value_index(at) + 1;
        match edits.tokens[at].text.to_ascii_uppercase().as_str() {
            "PERSISTENT" if servers.is_to_mysql() => edits.replace(word, "STORED"),
            "COMPRESSED" if servers.is_to_mysql() => {
                let range = if edits.is_punct(at + 1, '=') { with_value } else { word };
                edits.omit(range, "column compression");
            }
            // MariaDB does not enforce REF_SYSTEM_ID, and MySQL would enforce an SRID, so the attribute is removed
            // rather than translated.
            "REF_SYSTEM_ID" if servers.is_to_mysql() => edits.remove(with_value),
            "SRID" if !target.supports(Syntax::Srid) => {
                edits.omit(with_value, "the SRID attribute of columns")
            }
            // Only NDB Cluster uses these attributes, so removing them loses nothing.
            "COLUMN_FORMAT" | "STORAGE" if servers.is_to_mariadb() => edits.remove(with_value),
            "SECONDARY" if !target.supports(Syntax::EngineAttributes) => edits.remove(at - 1..at + 1),
            "VISIBLE" if servers.is_to_mariadb() || !target.supports(Syntax::InvisibleColumns) => {
                edits.remove(word)
            }
            "INVISIBLE" if !can_be_invisible(edits, servers, column) => edits.omit(word, INVISIBLE_COLUMNS),
            _ => {}
        }
    }

    // MariaDB's generated columns are always nullable, and its grammar has neither NULL nor NOT NULL for them.
    if servers.is_to_mariadb()
        && column.is_generated(edits)
        && let Some(words) = column.nullability(edits)
    {
        if column.is_not_null(edits) {
            edits.omit(words, "NOT NULL of generated columns");
        } else {
            edits.remove(words);
        }
    }

    defaults::adapt_column_default(edits, servers, column);
}

fn can_be_invisible(edits: &Edits<'_, '_>, servers: &Servers, column: &ColumnClause) -> bool {
    // MariaDB accepts an invisible column only if an INSERT can leave it out.
    let is_optional = !column.is_not_null(edits)
        || column.find_attribute(edits, &["DEFAULT", "AUTO_INCREMENT", "AS"]).is_some();
    servers.target.supports(Syntax::InvisibleColumns) && (is_optional || !servers.is_to_mariadb())
}

/// Explains why the target would accept a column and then store other values in it than the source.
pub(super) fn rejection_reason(
    edits: &Edits<'_, '_>,
    servers: &Servers,
    outline: &Outline,
) -> Option<String> {
    if !servers.implicit_timestamps || !matches!(servers.target, ServerVersion::MySql(_)) {
        return None;
    }

    // A source that prints no NULL here may have the same implicit NOT NULL as the target, so a column without either
    // attribute counts as nullable only on a source version that has expression defaults.
    let nullable_by_default = servers.source.supports(Syntax::ExpressionDefaults);
    let column = outline.columns.iter().find(|column| {
        let nullable = column.nullability(edits).map_or(nullable_by_default, |words| words.len() == 1);
        nullable && edits.is_words(column.name + 1, &["TIMESTAMP"]) && column.is_generated(edits)
    })?;
    Some(format!(
        "with explicit_defaults_for_timestamp=OFF, the target makes the generated TIMESTAMP column {} NOT NULL and stores \
         the current time instead of NULL; start the target with explicit_defaults_for_timestamp=ON",
        quote_identifier(&edits.name(column.name))
    ))
}
