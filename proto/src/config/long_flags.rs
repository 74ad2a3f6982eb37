//! Accepts long flags with a single dash, which DM allows and existing scripts use.
use std::ffi::OsStr;

/// Rewrites each argument `-name` to `--name` if `name` is a long flag.
pub fn normalize_long_flags<W: AsRef<OsStr> + From<String>>(
    words: impl IntoIterator<Item = W>,
    is_long_flag: impl Fn(&str) -> bool,
) -> Vec<W> {
    let is_known = |flag: &str| is_long_flag(flag.split('=').next().unwrap_or(flag));
    let add_dash = |word: W| match word.as_ref().to_str().and_then(|word| word.strip_prefix('-')) {
        Some(flag) if is_known(flag) => format!("--{flag}").into(),
        _ => word,
    };
    words.into_iter().map(add_dash).collect()
}
