//! The definition of a view or stored program, split so that it can be created under another name.
use std::{collections::BTreeSet, fmt};

use dm_schema::{
    TableName,
    charset::{normalise_charset, normalise_collation},
    lex::{Token, tokenize, tokenize_or_empty},
    quote_identifier,
};
use dm_worker_db::server::ServerInfo;
use mysql_async::{Conn, Error, Result};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    kind::ObjectKind,
    pipeline::{DdlScript, run_scripts},
    printed::PrintedParts,
    settings::{RAW_BYTES, Settings},
};
use crate::account::Account;

/// The serialised form of a [`TableName`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "TableName")]
pub(crate) struct StoredName {
    schema: String,
    table: String,
}

/// Identifies an object on one server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectKey {
    pub kind: ObjectKind,
    #[serde(with = "StoredName")]
    pub name: TableName,
}

impl ObjectKey {
    /// Returns the name as `exclude-objects` and a diff write it.
    pub fn plain_name(&self) -> String {
        format!("{}.{}", self.name.schema, self.name.table)
    }

    pub fn drop_sql(&self) -> String {
        format!("DROP {} IF EXISTS {}", self.kind.keyword(), self.name)
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.keyword().to_lowercase(), self.name)
    }
}

/// When a trigger fires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Firing {
    pub table: String,
    /// The clauses before `ON`, such as `BEFORE INSERT` or `BEFORE UPDATE OF price`.
    pub action: String,
    /// The position among the table's triggers for the same timing and event.
    pub order: u64,
}

/// Everything that is needed to create an object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Definition {
    pub key: ObjectKey,
    pub definer: Account,
    pub settings: Settings,
    pub firing: Option<Firing>,
    /// The clauses before the definer, such as a view's `ALGORITHM`.
    pub algorithm: String,
    /// The clauses after the definer, such as `SQL SECURITY`, `JSON RELATIONAL DUALITY` or `AGGREGATE`.
    pub modifier: String,
    /// The text after the name, or after a trigger's table. An event's status is always `DISABLE`.
    pub body: String,
    /// The text is invalid in its character set, so `body` has one character for each byte.
    pub is_raw: bool,
    /// The default collation of the database when the object was created. Empty for a view.
    pub database_collation: String,
}

impl Definition {
    /// Fills in the clauses and the body from the output of `SHOW CREATE`. Returns `None` for unknown syntax.
    pub fn with_printed_text(mut self, printed: &[u8]) -> Option<Self> {
        let decoded = self.settings.decode(printed);
        self.is_raw = decoded.is_none();
        let text = decoded.unwrap_or_else(|| RAW_BYTES.decode_without_bom_handling(printed).0.into_owned());
        let tokens = tokenize(&text, self.settings.lexer_mode()).ok()?;
        let parts = PrintedParts::parse(self.key.kind, &text, &tokens)?;

        self.algorithm = parts.before_definer;
        self.modifier = parts.after_definer;
        self.body = parts.body;
        if let Some(firing) = &mut self.firing
            && let Some(action) = parts.action
        {
            // Only the body stays raw. The column names in a trigger's action are valid in the character set, so the
            // action is decoded properly.
            firing.action =
                if self.is_raw { self.settings.decode(&RAW_BYTES.encode(&action).0)? } else { action };
        }
        Some(self)
    }

    /// Returns the tokens of the body.
    pub fn tokens(&self) -> Vec<Token<'_>> {
        // The text was already tokenised when it was read, so this cannot fail.
        tokenize_or_empty(&self.body, self.settings.lexer_mode())
    }

    /// Returns whether the object fails at run time if its definer does not exist.
    pub fn runs_as_definer(&self) -> bool {
        !self.modifier.contains("INVOKER") && !self.body.contains("\n    SQL SECURITY INVOKER\n")
    }

    /// Returns the compared properties with their names, in a form that does not depend on the server.
    fn properties(&self) -> [(&'static str, String); 6] {
        let Settings { charset, collation, time_zone, .. } = &self.settings;
        // `TRADITIONAL` includes this mode only on some servers, so it is not compared.
        let modes: BTreeSet<&str> = self.settings.modes().filter(|m| *m != "NO_AUTO_CREATE_USER").collect();
        let firing = self.firing.as_ref().map(|f| format!("{} {} {}", f.order, f.action, f.table));

        [
            ("definition", format!("{}{}{}", self.algorithm, self.modifier, self.body)),
            ("definer", definer_sql(&self.definer)),
            ("sql_mode", Vec::from_iter(modes).join(",")),
            ("character set", format!("{} {}", normalise_charset(charset), normalise_collation(collation))),
            ("time zone", time_zone.clone().unwrap_or_default()),
            ("table, timing or order", firing.unwrap_or_default()),
        ]
    }

    /// Names the properties in which two definitions differ.
    pub fn differences(&self, other: &Self) -> Vec<&'static str> {
        let pairs = self.properties().into_iter().zip(other.properties());
        pairs.filter(|(own, other)| own != other).map(|((name, _), _)| name).collect()
    }

    /// Hashes the name and the properties. The result is stored in `<task>_objects`, so it must not change.
    pub fn fingerprint(&self) -> String {
        let text = format!("{}\0{}", self.key, self.properties().map(|(_, value)| value).join("\0"));
        format!("{:032x}", xxh3_128(text.as_bytes()))
    }

    /// Returns the encoded statements that create the object in the default database, or `None` if the
    /// object's character set cannot express one of its names.
    pub fn create_statements(&self, drop: Option<String>, verb: &str) -> Option<Vec<Vec<u8>>> {
        let Self { key, algorithm, modifier, settings, .. } = self;
        let mut statements = Vec::new();
        if let Some(drop) = drop {
            statements.push(settings.encode(&drop)?);
        }

        let firing = self.firing.as_ref().map(|f| format!("{} ON {} ", f.action, quote_identifier(&f.table)));
        let firing = firing.unwrap_or_default();
        let definer = definer_sql(&self.definer);
        let keyword = key.kind.keyword();
        let name = quote_identifier(&key.name.table);
        let head = format!("{verb} {algorithm}DEFINER={definer} {modifier}{keyword} {name} {firing}");

        let body = if self.is_raw {
            let (bytes, ..) = RAW_BYTES.encode(&self.body);
            bytes.into_owned()
        } else {
            settings.encode(&self.body)?
        };
        statements.push([settings.encode(&head)?, body].concat());
        Some(statements)
    }

    /// Creates the object.
    pub async fn create(&self, conn: &mut Conn) -> Result<()> {
        self.create_with(conn, None, "CREATE").await
    }

    /// Creates the object with a statement that begins with `verb`, in the same request as the statement `drop`.
    pub async fn create_with(&self, conn: &mut Conn, drop: Option<String>, verb: &str) -> Result<()> {
        let mut outcomes = run_scripts(conn, &[self.script_with(drop, verb)?], |_| true).await?;
        match outcomes.pop().flatten() {
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }

    /// Returns the script that creates the object on `server`.
    pub fn script(&self, server: &ServerInfo) -> Result<DdlScript> {
        let mut script = self.script_with(None, "CREATE")?;
        if server.is_mariadb() {
            script.ends_request = false;
        }
        Ok(script)
    }

    /// Returns the script with which MariaDB checks the CREATE statement, without executing it.
    pub fn prepare_script(&self) -> Result<DdlScript> {
        let mut script = self.script_with(None, "CREATE")?;
        if let Some(create) = script.statements.last_mut() {
            let digits = String::from_iter(create.iter().map(|byte| format!("{byte:02x}")));
            *create = format!("PREPARE trial FROM X'{digits}'").into_bytes();
        }
        Ok(script)
    }

    fn script_with(&self, drop: Option<String>, verb: &str) -> Result<DdlScript> {
        let statements = self.create_statements(drop, verb).ok_or_else(|| {
            Error::Other(format!("the character set of {} cannot express its names", self.key).into())
        })?;

        let mut script =
            DdlScript::new(&self.key.name.schema, [format!("SET {}", self.settings.assignments())]);
        script.statements.extend(statements);
        script.ends_request = self.key.kind != ObjectKind::View && !self.is_closed_block();
        Ok(script)
    }

    /// Returns whether the parser knows the end of the body without reading the next token. That is not so for a
    /// labelled block, whose END can be followed by the label.
    fn is_closed_block(&self) -> bool {
        let tokens = self.tokens();
        let has_label = tokens.windows(2).any(|pair| pair[0].is_punct(':') && pair[1].is_word("BEGIN"));
        match tokens.as_slice() {
            [.., end, last] if last.is_word("IF") => end.is_word("END"),
            [.., delimiter, end] => delimiter.is_punct(';') && end.is_word("END") && !has_label,
            _ => false,
        }
    }

    /// Returns the input for the mysql client that creates the object, as the basis of a substitute.
    pub fn client_script(&self) -> String {
        let settings = Settings { charset: "utf8mb4".to_owned(), ..self.settings.clone() };
        let assignments = settings.assignments();
        let create =
            Self { settings, ..self.clone() }.create_statements(None, "CREATE").unwrap_or_default().concat();
        format!(
            "USE {};\nSET {assignments};\nDELIMITER ;;\n{}\n;;\nDELIMITER ;",
            quote_identifier(&self.key.name.schema),
            String::from_utf8_lossy(&create)
        )
    }
}

/// Quotes a definer in a way that every `sql_mode` accepts. A role of MariaDB has no host.
pub(crate) fn definer_sql(definer: &Account) -> String {
    match definer.host.as_str() {
        "" => quote_identifier(&definer.user),
        host => format!("{}@{}", quote_identifier(&definer.user), quote_identifier(host)),
    }
}
