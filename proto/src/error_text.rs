//! Reads the fixed parts of DM's error format.
//!
//! DM's responses carry an error as one string, and their JSON form must not gain fields. The header, the locations and the
//! statement in that string have a fixed syntax on which DM's users rely. Only this module parses them, and nothing depends on
//! the wording around them.
use crate::error::Code;

/// Returns the number in each `[code=N:...]` header of `text`, the outermost error first.
pub fn code_numbers(text: &str) -> impl Iterator<Item = i32> {
    text.split("[code=").skip(1).filter_map(|rest| rest.split(':').next()?.parse().ok())
}

/// Returns true if `text` is, or quotes, an error with `code`.
pub fn has_code(text: &str, code: Code) -> bool {
    code_numbers(text).any(|number| number == code.number())
}

/// Returns the number of the first database error that `text` quotes as `Error 1062 (23000)`.
pub fn server_error_number(text: &str) -> Option<u16> {
    let text = text.to_ascii_lowercase();
    text.split("error ").skip(1).find_map(|rest| {
        let (number, rest) = rest.split_once(" (")?;
        if rest.get(5..)?.starts_with("):") { number.parse().ok() } else { None }
    })
}

/// Removes the leading `startLocation: [..], endLocation: [..]` from an error message.
pub fn strip_locations(mut message: &str) -> &str {
    for location in ["startLocation: [", "endLocation: ["] {
        if let Some((_, rest)) = message.strip_prefix(location).and_then(|rest| rest.split_once(']')) {
            message = rest.trim_start_matches([',', ':', ' ']);
        }
    }
    message
}

/// Returns true if an error message quotes a binlog statement as `origin SQL: [..]`.
pub fn has_origin_sql(message: &str) -> bool {
    message.contains("origin SQL: [")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_read_from_nested_errors() {
        let text = Code::SourceExists.error("outer").with_cause(Code::NotLeader.error("inner")).to_string();
        assert_eq!(code_numbers(&text).next(), Some(Code::SourceExists.number()));
        assert!(has_code(&text, Code::NotLeader) && !has_code(&text, Code::TaskNotFound));
    }
}
