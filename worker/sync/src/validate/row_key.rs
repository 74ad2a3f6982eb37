//! The key that is stored with a row error, so that `validation resolve-error` can read the row again.
use dm_schema::TableName;

/// The only functions and other keywords that a key's condition contains.
const FUNCTIONS: [&[u8]; 2] = [b"CAST", b"CONVERT"];
const KEYWORDS: [&[u8]; 5] = [b"AND", b"AS", b"BINARY", b"USING", b"utf8mb4"];

/// A source table, and the condition that finds one of its rows.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RowKey {
    pub table: TableName,
    pub condition: Vec<u8>,
}

impl RowKey {
    pub(super) fn encode(&self) -> Vec<u8> {
        [self.table.schema.as_bytes(), self.table.table.as_bytes(), &self.condition].join(&0)
    }

    /// Returns `None` unless the condition only compares columns with literals. Otherwise an account that can write
    /// to the target's meta schema could run SQL on the source.
    pub(super) fn decode(stored: &[u8]) -> Option<Self> {
        let mut parts = stored.splitn(3, |byte| *byte == 0);
        let mut name = || std::str::from_utf8(parts.next()?).ok();
        let table = TableName::new(name()?, name()?);
        let condition = parts.next().filter(|condition| is_plain_condition(condition))?;
        Some(Self { table, condition: condition.to_vec() })
    }
}

fn is_plain_condition(mut rest: &[u8]) -> bool {
    let mut previous: &[u8] = b"";
    while let Some(length) = token_length(rest) {
        let (token, after) = rest.split_at(length);
        rest = after;

        let is_allowed = match token[0] {
            b' ' => continue,
            b'\'' | b'`' | b'=' | b')' | b'.' | b'_' => true,
            b'(' => FUNCTIONS.contains(&previous),
            b'-' => previous == b"=",
            b'0'..=b'9' => token.iter().all(u8::is_ascii_digit),
            _ => FUNCTIONS.contains(&token) || KEYWORDS.contains(&token),
        };
        if !is_allowed {
            return false;
        }
        previous = token;
    }
    rest.is_empty()
}

/// Returns the length of the first quoted text, word or symbol, or `None` at the end and in an unclosed quote. The
/// SQL lexer cannot be used, because literals may contain bytes that are not UTF-8.
fn token_length(text: &[u8]) -> Option<usize> {
    let quote = *text.first()?;
    if !b"'`".contains(&quote) {
        return Some(
            text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count().max(1),
        );
    }

    let mut at = 1;
    while *text.get(at)? != quote {
        at += if quote == b'\'' && text[at] == b'\\' { 2 } else { 1 };
    }
    Some(at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_comparisons_with_literals_are_read_back() {
        let key =
            |condition: &[u8]| RowKey { table: TableName::new("d", "t"), condition: condition.to_vec() };
        let plain = key(b"`a``;`=-1.5 AND CAST(CONVERT(`s` USING utf8mb4) AS BINARY)=_latin1'\xe9\\';('");
        assert_eq!(RowKey::decode(&plain.encode()), Some(plain));
        for other in
            ["`a`=1; DO 1", "`a`=`f` ()", "`a`=1 UNION SELECT 1", "`a`='1", "`a`=1 -- ", "`a`=1 /*!*/"]
        {
            assert_eq!(RowKey::decode(&key(other.as_bytes()).encode()), None, "{other}");
        }
    }
}
