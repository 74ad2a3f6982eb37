//! Recovers the ENUM and SET members and the defaults that `SHOW CREATE TABLE` prints with `?`.
//!
//! Servers convert definitions to utf8mb3, which has no supplementary characters such as emoji. `information_schema`
//! has the same loss. FLOAT defaults are rounded to six digits, and are recovered here too.
//!
//! The queries here need only the SELECT privilege, and write nothing.
use std::{collections::BTreeMap, ops::Range};

use dm_dial::{Query as _, error_number::ER_PARSE_ERROR};
use dm_schema::{
    Column, SqlMode, TableDefaults, TableModel, TableName, TypeKind,
    lex::{Token, TokenKind, tokenize},
    quote_identifier, quote_string,
};
use mysql_async::{Conn, Error, Result};

/// The character sets with values that utf8mb3 cannot represent.
const LOSSY_CHARSETS: [&str; 6] = ["utf8mb4", "utf16", "utf16le", "utf32", "gb18030", "binary"];
/// The number of rows that are searched for members on MySQL 5.7.
const MAX_SAMPLED_ROWS: u32 = 1_000_000;

/// A table's definition with the true values in place of `?`.
pub struct ExactDefinition {
    pub create: String,
    /// The columns that are left as printed, because the server does not reveal what a `?` in them stands for.
    pub unreadable: Vec<String>,
}

/// A string literal of a definition that may not be the true value.
struct SuspectLiteral {
    span: Range<usize>,
    printed: String,
    /// The member's number from 1, or `None` for the default.
    member: Option<u32>,
}

/// Restores the ENUM and SET members and the defaults that `SHOW CREATE TABLE` has printed inexactly in
/// `printed`. Only literals that contain `?`, and FLOAT defaults, cost a query.
pub async fn exact_definition(conn: &mut Conn, table: &TableName, printed: &str) -> Result<ExactDefinition> {
    let mut exact = ExactDefinition { create: printed.to_owned(), unreadable: Vec::new() };
    // Replace from the end, so that the positions of the other literals stay valid.
    for (column, suspects) in find_suspect_literals(table, printed).into_iter().rev() {
        match read_exact_literals(conn, table, &column, &suspects).await? {
            Some(literals) => {
                for (suspect, literal) in suspects.into_iter().zip(literals).rev() {
                    exact.create.replace_range(suspect.span, &literal);
                }
            }
            None => exact.unreadable.insert(0, column.name),
        }
    }
    Ok(exact)
}

/// Finds the literals that the server may have printed inexactly, grouped by column. The result is empty if
/// the definition does not parse; the caller parses it too and reports the error.
fn find_suspect_literals(table: &TableName, create: &str) -> Vec<(Column, Vec<SuspectLiteral>)> {
    if !create.contains('?') && !create.contains("` float") {
        return Vec::new();
    }

    let model =
        TableModel::parse_create(create, SqlMode::default(), &table.schema, &TableDefaults::default());
    let (Ok(model), Ok(tokens)) = (model, tokenize(create, SqlMode::default())) else { return Vec::new() };

    let body = tokens.iter().position(|token| token.is_punct('(')).map_or(tokens.len(), |at| at + 1);
    let mut depth = 0;
    let items = tokens[body..].split(|token| {
        depth += i32::from(token.is_punct('(')) - i32::from(token.is_punct(')'));
        depth == 0 && token.is_punct(',')
    });

    // The columns are the first items of the list.
    let mut by_column = Vec::new();
    for (column, item) in model.columns.into_iter().zip(items) {
        let has_lossy_charset =
            column.charset.as_deref().is_some_and(|charset| LOSSY_CHARSETS.contains(&charset));
        if !is_float(&column) && !has_lossy_charset {
            continue;
        }

        let suspects = column_suspect_literals(&column, item);
        if !suspects.is_empty() {
            by_column.push((column, suspects));
        }
    }
    by_column
}

/// Returns whether a column is a FLOAT whose default the server rounds for printing. FLOAT(M,D) is printed
/// exactly.
fn is_float(column: &Column) -> bool {
    column.ty.kind == TypeKind::Float && column.ty.decimals.is_none()
}

/// Finds the members and the default that may be inexact in `item`, the tokens of one column definition.
fn column_suspect_literals(column: &Column, item: &[Token<'_>]) -> Vec<SuspectLiteral> {
    // The item begins with the name, the type and a parenthesis. Commas separate the members.
    let members = item.iter().skip(3).step_by(2).take(column.ty.labels.len());
    let mut suspects = Vec::new();
    for (token, number) in members.zip(1..) {
        suspects.extend(SuspectLiteral::of_token(column, token, Some(number)));
    }

    // The defaults of TEXT columns are expressions, which servers print exactly.
    let is_converted = matches!(
        column.ty.kind,
        TypeKind::Char | TypeKind::VarChar | TypeKind::Enum | TypeKind::Set | TypeKind::Float
    );
    let mut after_keyword = item.iter().skip_while(|token| !token.is_word("DEFAULT")).skip(1);
    if is_converted && let Some(default) = after_keyword.find(|token| !token.is_punct('-')) {
        suspects.extend(SuspectLiteral::of_token(column, default, None));
    }
    suspects
}

/// Queries the exact value of each suspect literal, and returns the values as SQL literals. Returns `None` if
/// any string value cannot be read. For a FLOAT default that is unreadable or already exact, the list is
/// empty.
async fn read_exact_literals(
    conn: &mut Conn,
    table: &TableName,
    column: &Column,
    suspects: &[SuspectLiteral],
) -> Result<Option<Vec<String>>> {
    let reader = ColumnReader::new(table, column);
    if is_float(column) {
        let value = reader
            .read_default(conn)
            .await?
            .and_then(|text| String::from_utf8(text).ok()?.parse::<f64>().ok());
        return Ok(Some(suspects.iter().filter_map(|suspect| suspect.float_literal(value?)).collect()));
    }

    let numbers: Vec<u32> = suspects.iter().filter_map(|suspect| suspect.member).collect();
    let mut members = BTreeMap::new();
    if !numbers.is_empty() {
        members = reader.members_by_number(conn, &numbers).await?;
        let is_known = |suspect: &SuspectLiteral| {
            suspect
                .member
                .is_none_or(|n| members.get(&n).is_some_and(|value| suspect.is_consistent_with(value)))
        };
        if !suspects.iter().all(is_known) {
            members = reader.members_in_rows(conn).await?;
        }
    }

    let mut literals = Vec::new();
    for suspect in suspects {
        let value = match suspect.member {
            Some(number) => members.remove(&number),
            None => reader.read_default(conn).await?,
        };
        let Some(value) = value.filter(|value| suspect.is_consistent_with(value)) else { return Ok(None) };
        literals.push(match std::str::from_utf8(&value) {
            Ok(text) => quote_string(text),
            Err(_) => {
                format!("X'{}'", value.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().concat())
            }
        });
    }
    Ok(Some(literals))
}

impl SuspectLiteral {
    /// Returns the literal `token` of `column` if the server may have printed it inexactly.
    fn of_token(column: &Column, token: &Token<'_>, member: Option<u32>) -> Option<Self> {
        let printed = match token.string_value() {
            Some(text) => text.into_owned(),
            // MariaDB prints numbers without quotes.
            None if is_float(column) && token.kind == TokenKind::Number => token.text.to_owned(),
            None => return None,
        };

        let is_suspect = if is_float(column) { printed != "0" } else { printed.contains('?') };
        is_suspect.then_some(Self { span: token.start..token.end, printed, member })
    }

    /// Returns the literal of a FLOAT default, or `None` if the printed one is exact.
    fn float_literal(&self, value: f64) -> Option<String> {
        let printed = f64::from(self.printed.parse::<f32>().ok()?);
        // The sign of an unquoted number is a token of its own, and stays where it is.
        let value = value.copysign(printed);
        (value.to_bits() != printed.to_bits()).then(|| format!("{value:e}"))
    }

    /// Returns whether `value` agrees with the printed literal in all ASCII characters other than `?`. This
    /// guards against a server version on which a query of [`ColumnReader`] returns something else, such as
    /// the member's number.
    fn is_consistent_with(&self, value: &[u8]) -> bool {
        let is_kept = |byte: &&u8| byte.is_ascii() && **byte != b'?';
        !value.is_empty() && value.iter().filter(is_kept).eq(self.printed.as_bytes().iter().filter(is_kept))
    }
}

/// Queries for the values of one column. Each names the column `v` in a derived table.
struct ColumnReader {
    table: String,
    column: String,
    is_set: bool,
    /// The expression for `v` as UTF-8, as its bytes in a binary column, or as a DOUBLE.
    value: &'static str,
}

impl ColumnReader {
    fn new(table: &TableName, column: &Column) -> Self {
        let is_binary = column.charset.as_deref() == Some("binary");
        Self {
            table: table.quoted(),
            column: quote_identifier(&column.name),
            is_set: column.ty.kind == TypeKind::Set,
            value: if is_float(column) {
                "(v * 1e0)"
            } else if is_binary {
                "CAST(v AS BINARY)"
            } else {
                "CAST(CONVERT(v USING utf8mb4) AS BINARY)"
            },
        }
    }

    /// Returns the ENUM or SET members with the given numbers. The result is empty on MySQL 5.7.
    ///
    /// The column of a recursive CTE takes its type from the nonrecursive part, so the server converts the
    /// numbers of the recursive part to members. MySQL keeps the ENUM type only if a NULL comes first.
    async fn members_by_number(&self, conn: &mut Conn, numbers: &[u32]) -> Result<BTreeMap<u32, Vec<u8>>> {
        let Self { table, column, value, .. } = self;
        let numbers = numbers.iter().map(|n| format!("SELECT {n} n")).collect::<Vec<_>>().join(" UNION ALL ");
        let stored = if self.is_set { "1 << (wanted.n - 1)" } else { "wanted.n" };
        let sql = format!(
            "WITH RECURSIVE members (n, v) AS (SELECT 0, NULL UNION ALL SELECT 0, {column} FROM {table} WHERE FALSE \
             UNION ALL SELECT wanted.n, {stored} FROM members, ({numbers}) wanted WHERE members.n = 0) \
             SELECT n, {value} FROM members WHERE v IS NOT NULL"
        );

        match conn.query::<(u32, Vec<u8>), _>(sql).await {
            Err(Error::Server(error)) if error.code == ER_PARSE_ERROR => Ok(BTreeMap::new()),
            rows => Ok(rows?.into_iter().collect()),
        }
    }

    /// Returns the ENUM or SET members that the table's first [`MAX_SAMPLED_ROWS`] rows use, by their number
    /// from 1.
    async fn members_in_rows(&self, conn: &mut Conn) -> Result<BTreeMap<u32, Vec<u8>>> {
        let Self { table, column, value, .. } = self;
        let sql = format!(
            "SELECT DISTINCT CAST(v AS UNSIGNED), {value} FROM (SELECT {column} v FROM {table} LIMIT {MAX_SAMPLED_ROWS}) sample \
             WHERE v IS NOT NULL"
        );
        let mut members = BTreeMap::new();
        for (number, text) in conn.query::<(u64, Vec<u8>), _>(sql).await? {
            if self.is_set {
                let numbers = (1..=u64::BITS).filter(|n| number >> (n - 1) & 1 == 1);
                members.extend(numbers.zip(text.split(|byte| *byte == b',').map(<[u8]>::to_vec)));
            } else {
                members.extend(u32::try_from(number).ok().map(|number| (number, text)));
            }
        }
        Ok(members)
    }

    /// Returns the exact default value of the column.
    ///
    /// `DEFAULT()` needs a row. The outer join provides one for an empty table, and LIMIT forces its
    /// materialisation.
    async fn read_default(&self, conn: &mut Conn) -> Result<Option<Vec<u8>>> {
        let Self { table, column, value, .. } = self;
        let sql = format!(
            "SELECT {} FROM (SELECT t.{column} v FROM (SELECT 1) one_row LEFT JOIN {table} t ON FALSE LIMIT 1) sample",
            value.replacen("(v ", "(DEFAULT(v) ", 1)
        );
        Ok(conn.query_first::<Option<Vec<u8>>, _>(sql).await?.flatten())
    }
}
