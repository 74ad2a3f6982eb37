//! Compares the expressions of generated columns, which each server prints in its own way.

use super::column::Column;
use crate::{
    lex::{Token, TokenKind, tokenize_or_empty},
    quote::{quote_identifier, quote_string},
    sql_mode::SqlMode,
};

/// Workers of earlier releases report every expression of a shard as this one.
const UNKNOWN_EXPRESSION: &str = "1";
const SYNONYMS: [(&str, &str); 4] =
    [("ucase", "upper"), ("lcase", "lower"), ("octet_length", "length"), ("substring", "substr")];

/// How tightly a token binds its neighbours.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    Separator,
    Or,
    And,
    /// A comparison, or any other operator.
    Comparison,
    Sum,
    Product,
    Operand,
}

impl Column {
    /// Returns whether both columns are generated, and their expressions differ in more than the usual spelling.
    pub fn has_other_expression(&self, other: &Self) -> bool {
        if !self.is_generated() || !other.is_generated() {
            return false;
        }
        let [own, other] = [self, other].map(Self::canonical_expression);
        own != other && own != UNKNOWN_EXPRESSION && other != UNKNOWN_EXPRESSION
    }

    /// Returns the expression with uniform names and quotes, and without introducers and redundant parentheses.
    pub(crate) fn canonical_expression(&self) -> String {
        let tokens = tokenize_or_empty(&self.expression.0, SqlMode::default());
        let mut words =
            Vec::from_iter(tokens.iter().filter(|t| t.kind != TokenKind::Introducer).map(canonical_word));
        expand_json_operators(&mut words);

        // Each closing parenthesis replaces its group by the group's content, or else by one operand.
        let mut output: Vec<String> = Vec::new();
        for (index, word) in words.iter().enumerate() {
            let open = if word == ")" { output.iter().rposition(|word| word == "(") } else { None };
            let Some(open) = open else {
                output.push(word.clone());
                continue;
            };

            let content = output.split_off(open + 1);
            output.pop();
            if are_parentheses_redundant(output.last(), &content, words.get(index + 1)) {
                output.extend(content);
            } else {
                output.push(format!("( {} )", content.join(" ")));
            }
        }
        output.join(" ")
    }
}

fn canonical_word(token: &Token<'_>) -> String {
    if let Some(text) = token.string_value() {
        return quote_string(&text);
    }
    let Some(name) = token.identifier().map(|name| name.to_lowercase()) else {
        return token.text.to_lowercase();
    };
    match SYNONYMS.iter().find(|(synonym, _)| *synonym == name) {
        Some((_, usual)) => quote_identifier(usual),
        None if name == "mod" => "%".to_owned(),
        None => quote_identifier(&name),
    }
}

/// Replaces `->` and `->>` by the functions that MySQL prints for them.
fn expand_json_operators(words: &mut Vec<String>) {
    while let Some(at) = words.windows(4).position(|run| run[1] == "-" && run[2] == ">") {
        let unquotes = words[at + 3] == ">";
        let end = at + 3 + usize::from(unquotes);
        let Some(path) = words.get(end) else { return };
        let extract = format!("`json_extract` ( {} , {path} )", words[at]);
        words.splice(at..=end, [if unquotes { format!("`json_unquote` ( {extract} )") } else { extract }]);
    }
}

/// Returns whether the parentheses around `content` can be omitted between the words `left` and `right`. They can in
/// `a + (b * c)` and `(a - b) - c`, but not in `a - (b - c)`.
fn are_parentheses_redundant(left: Option<&String>, content: &[String], right: Option<&String>) -> bool {
    let [left, right] = [left, right].map(|word| word.map_or(Precedence::Separator, |word| precedence(word)));
    let inner = content.iter().map(|word| precedence(word)).min().unwrap_or(Precedence::Separator);
    let associates_left = inner == right && inner != Precedence::Comparison;
    left.max(right) == Precedence::Separator || (inner > left && (inner > right || associates_left))
}

fn precedence(word: &str) -> Precedence {
    match word {
        "(" | ")" | "," | "`case`" | "`when`" | "`then`" | "`else`" | "`end`" | "`as`" => {
            Precedence::Separator
        }
        "`or`" | "`xor`" => Precedence::Or,
        "`and`" => Precedence::And,
        "=" | "<" | ">" | "!" | "|" | "&" | "`is`" | "`not`" | "`like`" | "`between`" => {
            Precedence::Comparison
        }
        "+" | "-" => Precedence::Sum,
        "*" | "/" | "%" | "`div`" => Precedence::Product,
        _ => Precedence::Operand,
    }
}

#[cfg(test)]
mod tests {
    use crate::{SqlMode, TableDefaults, TableModel};

    #[test]
    fn only_the_spelling_of_an_expression_is_ignored() {
        for (one, other, differs) in [
            ("nr*10", "(`NR` * 10)", false),
            ("a*2+b-c", "(((`a` * 2) + `b`) - `c`)", false),
            ("UPPER(CONCAT(a, 'x'))", "ucase(concat(`a`,_utf8mb4'x'))", false),
            ("IF(a > 1 AND b, 1, 0)", "if(((`a` > 1) and `b`),1,0)", false),
            ("j->>'$.a'", "json_unquote(json_extract(`j`,_utf8mb4'$.a'))", false),
            ("nr*10", "nr*20", true),
            ("(a+b)*2", "a+b*2", true),
            ("a-(b-c)", "a-b-c", true),
            ("CONCAT(a, 'x')", "CONCAT(a, 'X')", true),
        ] {
            let parse =
                |sql: &str| TableModel::parse_create(sql, SqlMode::default(), "d", &TableDefaults::default());
            let table = parse(&format!("CREATE TABLE t (x INT AS ({one}), y INT AS ({other}))")).unwrap();
            let reported = parse(&table.shape()).unwrap();
            assert_eq!(table.columns[0].has_other_expression(&table.columns[1]), differs, "{one}");
            assert_eq!(reported.columns[0].has_other_expression(&table.columns[1]), differs, "{one}");
        }
    }
}
