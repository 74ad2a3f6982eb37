//! The session settings that a server stores with an object.
use dm_schema::{SqlMode, charset::normalise_charset, quote_string};
use dm_worker_core::transaction::encoding_of;
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use serde::{Deserialize, Serialize};

/// Maps every byte to a character and back, so it preserves text that is invalid in its character set.
pub(crate) const RAW_BYTES: &Encoding = WINDOWS_1252;
const VARIABLES: [&str; 4] = ["sql_mode", "character_set_client", "collation_connection", "time_zone"];

/// The settings of the session that created an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Empty for a view, which servers print in the default syntax.
    pub sql_mode: String,
    pub charset: String,
    pub collation: String,
    /// Only events have a time zone.
    pub time_zone: Option<String>,
}

impl Settings {
    pub fn modes(&self) -> impl Iterator<Item = &str> {
        self.sql_mode.split(',').filter(|mode| !mode.is_empty())
    }

    /// Returns the flags that decide how the object's text is split into tokens.
    pub fn lexer_mode(&self) -> SqlMode {
        let bits = self.modes().map(|mode| match mode {
            "ANSI_QUOTES" => SqlMode::ANSI_QUOTES,
            "NO_BACKSLASH_ESCAPES" => SqlMode::NO_BACKSLASH_ESCAPES,
            _ => 0,
        });
        SqlMode::from_bits(bits.sum())
    }

    fn encoding(&self) -> &'static Encoding {
        encoding_of(&normalise_charset(&self.charset)).unwrap_or(UTF_8)
    }

    /// Converts text to the client character set. Returns `None` if that lacks one of the characters.
    pub fn encode(&self, text: &str) -> Option<Vec<u8>> {
        let (bytes, _, has_unmappable) = self.encoding().encode(text);
        (!has_unmappable).then(|| bytes.into_owned())
    }

    /// Converts text from the client character set. Returns `None` unless [`Self::encode`] restores the bytes.
    pub fn decode(&self, bytes: &[u8]) -> Option<String> {
        let text = self.encoding().decode_without_bom_handling_and_without_replacement(bytes)?;
        (self.encode(&text)? == bytes).then(|| text.into_owned())
    }

    fn variables(&self) -> impl Iterator<Item = (&'static str, &String)> {
        VARIABLES
            .into_iter()
            .zip([&self.sql_mode, &self.charset, &self.collation].into_iter().chain(&self.time_zone))
    }

    /// Returns the assignments of a SET statement that applies these settings.
    pub fn assignments(&self) -> String {
        Vec::from_iter(
            self.variables().map(|(name, value)| format!("SESSION {name} = {}", quote_string(value))),
        )
        .join(", ")
    }

    /// Returns the statement that applies these settings, and the statement that restores the previous ones.
    pub fn enter_and_restore_sql(&self) -> (String, String) {
        let (save, restore) = save_and_restore_sql(self.variables().map(|(name, _)| name));
        (format!("{save}, {}", self.assignments()), restore)
    }

    /// Returns the statements that save and restore all variables that any settings change.
    pub fn save_and_restore_all_sql() -> (String, String) {
        save_and_restore_sql(VARIABLES.into_iter())
    }
}

fn save_and_restore_sql(names: impl Iterator<Item = &'static str>) -> (String, String) {
    let (save, restore): (Vec<_>, Vec<_>) = names
        .map(|name| (format!("@dm_{name} = @@SESSION.{name}"), format!("SESSION {name} = @dm_{name}")))
        .unzip();
    (format!("SET {}", save.join(", ")), format!("SET {}", restore.join(", ")))
}
