//! The session settings that a server stores with an object, and requests that run under them.
use dm_dial::Query as _;
use dm_schema::{SqlMode, charset::normalise_charset, quote_identifier, quote_string};
use dm_worker_core::transaction::text::encoding_of;
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use mysql_async::{Conn, Result};
use serde::{Deserialize, Serialize};

/// Maps every byte to a character and back, so it preserves text that is invalid in its character set.
pub const RAW_BYTES: &Encoding = WINDOWS_1252;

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

    /// Returns the statement that applies these settings, and the statement that restores the previous ones.
    pub fn enter_and_restore_sql(&self) -> (String, String) {
        let mut variables = vec![
            ("sql_mode", &self.sql_mode),
            ("character_set_client", &self.charset),
            ("collation_connection", &self.collation),
        ];
        variables.extend(self.time_zone.iter().map(|zone| ("time_zone", zone)));
        let (mut save, mut set, mut restore) = (Vec::new(), Vec::new(), Vec::new());
        for (name, value) in variables {
            save.push(format!("@dm_{name} = @@SESSION.{name}"));
            set.push(format!("SESSION {name} = {}", quote_string(value)));
            restore.push(format!("SESSION {name} = @dm_{name}"));
        }
        (format!("SET {}, {}", save.join(", "), set.join(", ")), format!("SET {}", restore.join(", ")))
    }

    /// Runs encoded statements under these settings. `schema` stays the default database.
    ///
    /// Restoring the session takes a second round trip. MySQL 8.0 would store a delimiter after the last statement
    /// with a trigger's body.
    pub async fn execute(&self, conn: &mut Conn, schema: &str, statements: Vec<Vec<u8>>) -> Result<()> {
        let (enter, restore) = self.enter_and_restore_sql();
        let mut request = vec![format!("USE {}", quote_identifier(schema)).into_bytes(), enter.into_bytes()];
        let preamble = request.len();
        request.extend(statements);
        let mut succeeded = 0;
        let outcome = async {
            let mut results = conn.query_iter(request.join(&b';')).await?;
            while succeeded < request.len() {
                // Only `next` reports the error of a later statement.
                while results.next().await?.is_some() {}
                succeeded += 1;
            }
            results.drop_result().await
        }
        .await;
        if matches!(outcome, Ok(()) | Err(mysql_async::Error::Server(_))) && succeeded >= preamble {
            conn.query_drop(restore).await?;
        }
        outcome
    }
}
