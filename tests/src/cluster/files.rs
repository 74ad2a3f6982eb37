//! Source and task files as a DM user writes them.

use crate::{Database, Flavor, SOURCE_USER, TARGET_USER};

/// A source's configuration file.
#[derive(Debug, Clone)]
pub struct SourceFile {
    /// `source-id`.
    pub id: String,
    /// `enable-gtid`.
    pub gtid: bool,
    /// `flavor`.
    pub flavor: Flavor,
    /// Port on 127.0.0.1.
    pub port: u16,
    /// User and password.
    pub user: (String, String),
    /// Additional lines, appended verbatim.
    pub extra: Vec<String>,
}

impl SourceFile {
    /// Returns a source file that enables GTIDs and uses the account with the documented privileges.
    pub fn new(id: &str, database: &Database) -> Self {
        Self {
            id: id.to_owned(),
            gtid: true,
            flavor: database.flavor(),
            port: database.port(),
            user: (SOURCE_USER.to_owned(), database.password().to_owned()),
            extra: Vec::new(),
        }
    }

    /// Enables the compressed protocol for the source.
    pub fn compress(&mut self) {
        // The first additional lines continue the `from` block.
        self.extra.insert(0, "  compress: true".to_owned());
    }

    /// Renders the file as YAML.
    pub fn yaml(&self) -> String {
        let (user, password) = &self.user;
        format!(
            "source-id: \"{}\"\nenable-gtid: {}\nflavor: \"{}\"\nfrom:\n  host: \"127.0.0.1\"\n  port: {}\n  \
             user: \"{user}\"\n  password: \"{password}\"\n{}",
            self.id,
            self.gtid,
            self.flavor.name(),
            self.port,
            self.extra.iter().map(|l| format!("{l}\n")).collect::<String>()
        )
    }
}

/// A task's configuration file.
#[derive(Debug, Clone)]
pub struct TaskFile {
    /// `name`.
    pub name: String,
    /// `task-mode`: `all`, `full`, `incremental`.
    pub mode: String,
    /// Host of the target.
    pub target_host: String,
    /// Port of the target.
    pub target_port: u16,
    /// User and password on the target.
    pub target_user: (String, String),
    /// Additional settings of `target-database`, as `key: value`.
    pub target_settings: Vec<String>,
    /// Ids of the sources.
    pub sources: Vec<String>,
    /// Schemas that are migrated (`do-dbs`).
    pub schemas: Vec<String>,
    /// Additional settings for each entry of `mysql-instances`, as `key: value`.
    pub instance: Vec<String>,
    /// Additional top-level lines, appended verbatim.
    pub extra: Vec<String>,
}

impl TaskFile {
    /// Returns a `task-mode: all` task file for one source. It uses the target account with the documented
    /// privileges.
    pub fn new(name: &str, source: &str, target: &Database, schemas: &[&str]) -> Self {
        Self {
            name: name.to_owned(),
            mode: "all".to_owned(),
            target_host: "127.0.0.1".to_owned(),
            target_port: target.port(),
            target_user: (TARGET_USER.to_owned(), target.password().to_owned()),
            target_settings: Vec::new(),
            sources: vec![source.to_owned()],
            schemas: schemas.iter().map(|s| (*s).to_owned()).collect(),
            instance: Vec::new(),
            extra: Vec::new(),
        }
    }

    /// Enables the compressed protocol for the target.
    pub fn compress(&mut self) {
        self.target_settings.push("compress: true".to_owned());
    }

    /// Renders the file as YAML.
    pub fn yaml(&self) -> String {
        // A JSON string is a valid YAML scalar, whatever characters a user's own password has.
        let [host, user, password] =
            [&self.target_host, &self.target_user.0, &self.target_user.1].map(|text| serde_json::json!(text));
        let target_settings: String =
            self.target_settings.iter().map(|setting| format!("  {setting}\n")).collect();
        let settings: String = self.instance.iter().map(|setting| format!("    {setting}\n")).collect();
        let sources: String = self
            .sources
            .iter()
            .map(|id| format!("  - source-id: \"{id}\"\n    block-allow-list: \"ours\"\n{settings}"))
            .collect();
        let quoted: Vec<String> = self.schemas.iter().map(|s| format!("\"{s}\"")).collect();
        format!(
            "name: \"{}\"\ntask-mode: \"{}\"\ntarget-database:\n  host: {host}\n  port: {}\n  \
             user: {user}\n  password: {password}\n{target_settings}mysql-instances:\n{sources}\
             block-allow-list:\n  ours:\n    do-dbs: [{}]\n{}",
            self.name,
            self.mode,
            self.target_port,
            quoted.join(", "),
            self.extra.iter().map(|l| format!("{l}\n")).collect::<String>()
        )
    }
}
