//! Identifies a server by what it reports, because one server can have many addresses.

/// A value that distinguishes a server from all others. It is the same whether the server was reached as a
/// source or as a target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct ServerIdentity {
    /// The values of the identifying variables.
    pub text: String,
    /// Whether table names that differ only in letter case name the same table.
    pub folds_names: bool,
}

impl ServerIdentity {
    /// The variables that [`Self::from_variables`] needs, as a list for `SHOW VARIABLES WHERE Variable_name IN (...)`.
    pub const VARIABLES: &str =
        "'server_uuid', 'server_uid', 'server_id', 'hostname', 'port', 'lower_case_table_names'";

    /// Returns `server_uuid` and `server_id`, which stay the same when a server restarts on another host.
    pub fn instance(&self) -> String {
        let mut values = self.text.split('|');
        let server_uuid = values.next().unwrap_or_default();
        // `server_uid` lies between the two.
        match values.nth(1) {
            Some(server_id) => format!("{server_uuid}|{server_id}"),
            None => server_uuid.to_owned(),
        }
    }

    /// Builds the identity from a server's variables. `value` returns an empty string for a missing variable.
    pub fn from_variables<'a>(value: impl Fn(&'static str) -> &'a str) -> Self {
        // A copy of a data directory keeps its UUID, and an older MariaDB has only `server_id`, which is often 1.
        let text = ["server_uuid", "server_uid", "server_id", "hostname", "port"].map(&value).join("|");
        Self { text, folds_names: matches!(value("lower_case_table_names"), "1" | "2") }
    }
}
