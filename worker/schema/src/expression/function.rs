//! Looks up SQL functions by name.

/// A supported SQL function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Function {
    Length,
    CharLength,
    Lower,
    Upper,
    Trim,
    TrimLeft,
    TrimRight,
    Left,
    Right,
    Substring,
    Concat,
    Absolute,
    If,
    /// `COALESCE` and `IFNULL`.
    Coalesce,
    NullIf,
    IsNull,
    Greatest,
    Least,
    Floor,
    Ceiling,
    Round,
    Remainder,
    Part(TemporalPart),
    Date,
}

/// A part of a date or time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TemporalPart {
    Year,
    Month,
    Day,
    Hour,
    /// The hours of a TIME, which may exceed 23.
    HourOfTime,
    Minute,
    Second,
}

/// Functions whose result depends on the time or the session.
const NONDETERMINISTIC_FUNCTIONS: &str = "RAND NOW SYSDATE CURDATE CURTIME CURRENT_DATE CURRENT_TIME CURRENT_TIMESTAMP LOCALTIME LOCALTIMESTAMP \
     UTC_DATE UTC_TIME UTC_TIMESTAMP UNIX_TIMESTAMP UUID UUID_SHORT CONNECTION_ID USER CURRENT_USER SESSION_USER SYSTEM_USER \
     CURRENT_ROLE DATABASE SCHEMA VERSION LAST_INSERT_ID ROW_COUNT FOUND_ROWS SLEEP GET_LOCK RANDOM_BYTES";

/// Returns whether the result of the function `name` depends on the time or the session.
pub(super) fn is_nondeterministic(name: &str) -> bool {
    NONDETERMINISTIC_FUNCTIONS.split(' ').any(|word| word.eq_ignore_ascii_case(name))
}

/// Returns `Some(true)` for CURDATE and its synonyms, `Some(false)` for NOW and its synonyms, and `None` for
/// other names.
pub(super) fn current_time_is_date_only(name: &str, has_parentheses: bool) -> Option<bool> {
    match name.to_ascii_uppercase().as_str() {
        "CURRENT_TIMESTAMP" | "LOCALTIME" | "LOCALTIMESTAMP" => Some(false),
        "CURRENT_DATE" => Some(true),
        "NOW" if has_parentheses => Some(false),
        "CURDATE" if has_parentheses => Some(true),
        _ => None,
    }
}

impl Function {
    /// Looks up a function, ignoring case, and returns it with its minimum and maximum number of arguments.
    pub(super) fn from_name(name: &str) -> Option<(Self, usize, usize)> {
        Some(match name.to_ascii_uppercase().as_str() {
            "LENGTH" | "OCTET_LENGTH" => (Self::Length, 1, 1),
            "CHAR_LENGTH" | "CHARACTER_LENGTH" => (Self::CharLength, 1, 1),
            "LOWER" | "LCASE" => (Self::Lower, 1, 1),
            "UPPER" | "UCASE" => (Self::Upper, 1, 1),
            "TRIM" => (Self::Trim, 1, 1),
            "LTRIM" => (Self::TrimLeft, 1, 1),
            "RTRIM" => (Self::TrimRight, 1, 1),
            "LEFT" => (Self::Left, 2, 2),
            "RIGHT" => (Self::Right, 2, 2),
            "SUBSTRING" | "SUBSTR" | "MID" => (Self::Substring, 2, 3),
            "CONCAT" => (Self::Concat, 1, 100),
            "ABS" => (Self::Absolute, 1, 1),
            "IF" => (Self::If, 3, 3),
            "IFNULL" => (Self::Coalesce, 2, 2),
            "COALESCE" => (Self::Coalesce, 1, 100),
            "NULLIF" => (Self::NullIf, 2, 2),
            "ISNULL" => (Self::IsNull, 1, 1),
            "GREATEST" => (Self::Greatest, 2, 100),
            "LEAST" => (Self::Least, 2, 100),
            "FLOOR" => (Self::Floor, 1, 1),
            "CEIL" | "CEILING" => (Self::Ceiling, 1, 1),
            "ROUND" => (Self::Round, 1, 2),
            "MOD" => (Self::Remainder, 2, 2),
            "YEAR" => (Self::Part(TemporalPart::Year), 1, 1),
            "MONTH" => (Self::Part(TemporalPart::Month), 1, 1),
            "DAY" | "DAYOFMONTH" => (Self::Part(TemporalPart::Day), 1, 1),
            "HOUR" => (Self::Part(TemporalPart::Hour), 1, 1),
            "MINUTE" => (Self::Part(TemporalPart::Minute), 1, 1),
            "SECOND" => (Self::Part(TemporalPart::Second), 1, 1),
            "DATE" => (Self::Date, 1, 1),
            _ => return None,
        })
    }
}
