//! Finds the expressions whose result depends on the character set or the collation of a column.

use super::{
    charset::{ignores_trailing_spaces, is_case_sensitive},
    column_edits::ColumnPair,
    indexes::mentions_column,
    types,
};
use crate::lex::{Cursor, Token};

/// The functions whose result depends on the bytes of a string rather than on its characters.
#[rustfmt::skip]
const BYTE_FUNCTIONS: [&str; 19] = [
    "LENGTH", "LENGTHB", "OCTET_LENGTH", "BIT_LENGTH", "HEX", "MD5", "SHA", "SHA1", "SHA2", "CRC32", "CRC32C", "ASCII",
    "ORD", "TO_BASE64", "BINARY", "WEIGHT_STRING", "COMPRESS", "AES_ENCRYPT", "CHARSET",
];
/// The operators and functions, other than `=`, `<` and `>`, that compare strings by their collation.
#[rustfmt::skip]
const COMPARISONS: [&str; 19] = [
    "LIKE", "REGEXP", "RLIKE", "IN", "BETWEEN", "CASE", "STRCMP", "NULLIF", "GREATEST", "LEAST", "FIELD", "FIND_IN_SET",
    "INSTR", "LOCATE", "POSITION", "REGEXP_LIKE", "REGEXP_INSTR", "REGEXP_SUBSTR", "REGEXP_REPLACE",
];
/// The functions that map letters by the character set. For example, `µ` has an upper case in Unicode, but not in latin1.
const CASE_FUNCTIONS: [&str; 4] = ["UPPER", "LOWER", "UCASE", "LCASE"];
/// The keywords that end an operand of a comparison.
const OPERAND_DELIMITERS: [&str; 6] = ["AND", "OR", "XOR", "WHEN", "THEN", "ELSE"];

/// Returns whether an expression has a function whose result can change with the character set of its argument.
pub(super) fn depends_on_charset(tokens: &[Token<'_>]) -> bool {
    tokens.iter().any(|token| is_any_word(token, &BYTE_FUNCTIONS) || is_any_word(token, &CASE_FUNCTIONS))
}

/// Returns whether the condition of a CHECK constraint can reject a column's text because its bytes have changed.
pub(super) fn restricts_bytes(condition: &[Token<'_>], column: &str) -> bool {
    (0..condition.len()).any(|at| {
        let token = &condition[at];
        let mut c = Cursor::at(condition, at + 1);
        if !c.is_punct('(') {
            return token.is_word("BINARY") && mentions_column(condition, column);
        }
        c.skip_parens();

        // A minimum, as in `LENGTH(name) > 0`, also holds for the longer UTF-8.
        let is_minimum = is_any_word(token, &["LENGTH", "OCTET_LENGTH"]) && c.is_punct('>');
        let arguments = condition.get(at + 1..c.index()).unwrap_or_default();
        is_any_word(token, &BYTE_FUNCTIONS) && !is_minimum && mentions_column(arguments, column)
    })
}

/// Returns whether an expression that uses a column has a comparison whose result can differ on the target.
pub(super) fn has_changed_comparison(tokens: &[Token<'_>], pair: ColumnPair<'_>) -> bool {
    let ColumnPair { source, target } = pair;
    let [before, after] = [source, target].map(|column| column.effective_collation());
    if is_case_sensitive(before) != is_case_sensitive(after) {
        return tokens.iter().any(is_comparison);
    }
    if !types::compares_differently(source, target) {
        return false;
    }

    // Only a few characters compare differently, so `IF(deleted = 0, email, NULL)` and `name <> ''` keep their results.
    let keeps_padding =
        before.is_none_or(ignores_trailing_spaces) == after.is_none_or(ignores_trailing_spaces);
    (0..tokens.len()).filter(|at| is_comparison(&tokens[*at])).any(|at| {
        let start = at - operand_length(tokens[..at].iter().rev(), [')', '(']);
        let end = at + operand_length(tokens[at..].iter(), ['(', ')']);
        let operands = &tokens[start..end];

        let strings = Vec::from_iter(operands.iter().filter_map(|token| token.string_value()));
        let tests_for_empty = keeps_padding && strings.len() == 1 && strings[0].is_empty();
        let counts_characters =
            operands.iter().any(|token| token.is_word("CHAR_LENGTH")) && strings.is_empty();
        mentions_column(operands, &source.name) && !tests_for_empty && !counts_characters
    })
}

/// Counts the tokens up to the end of an operand. `open` and `close` are the parentheses in the order of `tokens`.
fn operand_length<'t, 'a: 't>(
    tokens: impl Iterator<Item = &'t Token<'a>>,
    [open, close]: [char; 2],
) -> usize {
    let mut depth = 0_usize;
    let mut length = 0;
    for token in tokens {
        let is_delimiter =
            token.is_punct(close) || token.is_punct(',') || is_any_word(token, &OPERAND_DELIMITERS);
        if depth == 0 && is_delimiter {
            break;
        }
        if token.is_punct(open) {
            depth += 1;
        } else if token.is_punct(close) {
            depth -= 1;
        }
        length += 1;
    }
    length
}

fn is_comparison(token: &Token<'_>) -> bool {
    ['=', '<', '>'].iter().any(|sign| token.is_punct(*sign)) || is_any_word(token, &COMPARISONS)
}

fn is_any_word(token: &Token<'_>, words: &[&str]) -> bool {
    words.iter().any(|word| token.is_word(word))
}
