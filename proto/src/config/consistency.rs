//! `--consistency` in `extra-args` of a mydumper block.

/// How the source is locked to obtain the binlog position of a snapshot, if the snapshot does not report it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Uses the first of the other methods that the source permits.
    #[default]
    Auto,
    /// Uses `FLUSH TABLES WITH READ LOCK`.
    Flush,
    /// Uses `LOCK TABLES ... READ`.
    Lock,
    /// Takes no lock.
    None,
}

impl Consistency {
    /// Parses the value of `--consistency`. An unknown value adds a warning and means `auto`, because earlier
    /// releases accept it.
    pub(crate) fn parse(value: &str, warnings: &mut Vec<String>) -> Self {
        match value.to_ascii_lowercase().as_str() {
            "auto" => Self::Auto,
            "flush" => Self::Flush,
            "lock" => Self::Lock,
            "none" => Self::None,
            other => {
                let known = "auto, flush, lock and none";
                warnings.push(format!(
                    "`--consistency {other}` in `extra-args` is treated as `auto`; supported values are \
                     {known}"
                ));
                Self::Auto
            }
        }
    }
}
