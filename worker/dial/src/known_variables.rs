//! Remembers which variables a server has, so that a new session can read them without `SHOW VARIABLES`.
//!
//! MySQL and MariaDB format all their variables for that statement, whatever its condition. That costs them about a
//! millisecond of CPU time for each new connection, and a takeover opens more than twenty.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

/// The variable by which a session notices that its address leads to another release, which has other variables.
pub(crate) const VERSION: &str = "version";

/// The host and the port of a server.
type Address = (String, u16);

static SERVERS: Mutex<BTreeMap<Address, Arc<KnownVariables>>> = Mutex::new(BTreeMap::new());

/// The names and values of variables.
pub(crate) type Variables = Vec<(String, String)>;

/// The variables that an earlier session has found on a server.
#[derive(Debug)]
pub(crate) struct KnownVariables {
    version: String,
    names: Vec<String>,
}

impl KnownVariables {
    pub(crate) fn of(address: &Address) -> Option<Arc<Self>> {
        SERVERS.lock().get(address).cloned()
    }

    /// Replaces what is known about a server by the variables that `SHOW VARIABLES` has returned.
    pub(crate) fn record(address: Address, shown: &Variables) {
        let mut servers = SERVERS.lock();
        match Self::from_shown(shown) {
            Some(known) => servers.insert(address, Arc::new(known)),
            None => servers.remove(&address),
        };
    }

    /// Returns `None` for names that would need quoting, and for TiDB, whose SELECT of these variables is untested.
    fn from_shown(shown: &Variables) -> Option<Self> {
        let version = version_in(shown)?;
        let is_tidb = version.contains("TiDB");

        let names = Vec::from_iter(shown.iter().map(|(name, _)| name.clone()));
        let is_plain = |name: &String| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        (!is_tidb && names.iter().all(is_plain)).then(|| Self { version: version.to_owned(), names })
    }

    /// Returns the query for one row with the current values.
    pub(crate) fn select_sql(&self) -> String {
        let values = Vec::from_iter(self.names.iter().map(|name| format!("@@{name}")));
        format!("SELECT {}", values.join(", "))
    }

    /// Names the `values` that [`Self::select_sql`] has returned. Returns `None` if they are from another release.
    pub(crate) fn name_values(&self, values: impl Iterator<Item = Option<String>>) -> Option<Variables> {
        let named = self.names.iter().zip(values).filter_map(|(name, value)| Some((name.clone(), value?)));
        let variables = Vec::from_iter(named);
        (version_in(&variables) == Some(self.version.as_str())).then_some(variables)
    }
}

fn version_in(variables: &Variables) -> Option<&str> {
    variables.iter().find(|(name, _)| name == VERSION).map(|(_, version)| version.as_str())
}
