//! `--consistency` in `extra-args` of a mydumper block.

/// How a snapshot of a source is opened that has no exact place by itself, as `--consistency` in `extra-args` says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The first of those below that the source allows.
    #[default]
    Auto,
    /// Under `FLUSH TABLES WITH READ LOCK`.
    Flush,
    /// Under `LOCK TABLES ... READ`.
    Lock,
    /// Without a lock.
    None,
}

impl Consistency {
    /// The value of the argument. One that is not known had no effect before, and has none.
    pub(crate) fn of(value: &str, warnings: &mut Vec<String>) -> Self {
        match value.to_ascii_lowercase().as_str() {
            "auto" => Self::Auto,
            "flush" => Self::Flush,
            "lock" => Self::Lock,
            "none" => Self::None,
            other => {
                let known = "auto, flush, lock and none";
                warnings.push(format!(
                    "`--consistency {other}` in `extra-args` counts as `auto`: sources know {known}"
                ));
                Self::Auto
            }
        }
    }
}
