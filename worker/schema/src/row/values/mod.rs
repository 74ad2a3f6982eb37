//! Formats a single value as SQL text. Start at `literal`.

pub(super) mod byte_literal;
pub(super) mod digits;
pub(super) mod json_numbers;
pub(super) mod literal;
