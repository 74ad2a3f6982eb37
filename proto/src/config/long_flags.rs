//! Accepts long flags with a single dash, which DM allows and existing scripts use.
use std::ffi::OsStr;

/// Rewrites each argument `-name` to `--name` if `name` is a long flag.
pub fn normalize_long_flags<W: AsRef<OsStr> + From<String>>(
    words: impl IntoIterator<Item = W>,
    is_long_flag: impl Fn(&str) -> bool,
) -> Vec<W> {
    let known = |flag: &str| is_long_flag(flag.split('=').next().unwrap_or(flag));
    let fix = |word: W| match word.as_ref().to_str().and_then(|word| word.strip_prefix('-')) {
        Some(flag) if known(flag) => format!("--{flag}").into(),
        _ => word,
    };
    words.into_iter().map(fix).collect()
}
