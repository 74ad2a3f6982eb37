//! TLS between masters, workers and clients: the trusted certificates and their roles.

use super::non_empty;
use crate::error::{Code, Error};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Follows a name of `cert-allowed-cn` in the common name of a worker-only certificate, as in `dm:worker-only`.
/// Releases up to 0.4.0 do not find the complete name in their list, so they reject the certificate.
pub const WORKER_ONLY_SUFFIX: &str = ":worker-only";

/// The permissions of a caller. Each role includes the roles before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// A host with a worker-only certificate. It ranks below a viewer, so it may make only the requests that name
    /// this role.
    Worker,
    /// May run queries.
    Viewer,
    /// May also start, stop, pause and resume tasks, set binlog operators and transfer sources.
    Operator,
    /// May also manage sources and members, and read configurations with their passwords.
    Admin,
    /// A master, or a worker with the same kind of certificate. It may also make internal requests.
    Node,
}

impl Role {
    /// Returns the name of the role as used in `[roles]`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Node => "node",
        }
    }

    /// Returns the role of a master or worker with this common name, or `None` if `nodes` does not list it. An empty
    /// list allows every name.
    pub fn of_member(common_name: &str, nodes: &[String]) -> Option<Self> {
        let (name, role) = match common_name.strip_suffix(WORKER_ONLY_SUFFIX) {
            Some(name) => (name, Self::Worker),
            None => (common_name, Self::Node),
        };
        let is_listed = nodes.is_empty() || nodes.iter().any(|node| node == name || node == common_name);
        is_listed.then_some(role)
    }

    /// Parses a name that [`Self::as_str`] returns.
    pub fn parse(text: &str) -> Option<Self> {
        let roles = [Self::Worker, Self::Viewer, Self::Operator, Self::Admin, Self::Node];
        roles.into_iter().find(|role| role.as_str() == text)
    }
}

/// `[roles]`: common names of the certificates of users and tools.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Roles {
    /// Users with read-only access.
    pub viewer: Vec<String>,
    /// Users who may also start, stop and change tasks, and transfer sources.
    pub operator: Vec<String>,
    /// Users who may also change sources and members, and export configurations.
    pub admin: Vec<String>,
}

impl Roles {
    /// Returns each non-empty common name with its role.
    fn assignments(&self) -> impl Iterator<Item = (&str, Role)> {
        let lists =
            [(&self.viewer, Role::Viewer), (&self.operator, Role::Operator), (&self.admin, Role::Admin)];
        let all =
            lists.into_iter().flat_map(|(names, role)| names.iter().map(move |name| (name.trim(), role)));
        // An empty name would match every certificate that has no common name.
        all.filter(|(name, _)| !name.is_empty())
    }
}

/// The raw TLS settings.
#[derive(Clone, Debug, Default)]
pub struct TlsKeys {
    /// `ssl-ca`.
    pub ca: Option<String>,
    /// `ssl-cert`.
    pub cert: Option<String>,
    /// `ssl-key`.
    pub key: Option<String>,
    /// `cert-allowed-cn`.
    pub nodes: Option<Vec<String>>,
    /// `[roles]`.
    pub roles: Option<Roles>,
}

/// The validated TLS settings for all cluster connections of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// File with the trusted CA certificates.
    pub ca: PathBuf,
    /// File with this process's certificate and any intermediate certificates.
    pub cert: PathBuf,
    /// File with the key of that certificate.
    pub key: PathBuf,
    /// The common names of masters and workers (`cert-allowed-cn`). Empty allows any certificate signed by
    /// the CA.
    pub nodes: Vec<String>,
    /// The user roles. If they are set, `nodes` is not empty.
    pub roles: Option<Roles>,
}

impl TlsConfig {
    /// Validates the raw settings. Returns `None` if TLS is not configured.
    pub fn from_keys(keys: TlsKeys) -> Result<Option<Self>, Error> {
        let bad = |message: String| {
            Err(Code::TlsInvalid.error(message).with_workaround(
                "Correct the reported TLS settings in the configuration file or on the command \
                 line.",
            ))
        };

        let given = keys.nodes.unwrap_or_default();
        let names = given.iter().map(|name| name.trim().to_owned());
        // An empty name would match every certificate that has no common name.
        let nodes: Vec<String> = names.filter(|name| !name.is_empty()).collect();
        let roles = keys.roles.filter(|roles| roles.assignments().next().is_some());

        let files = [
            ("ssl-ca", non_empty(keys.ca)),
            ("ssl-cert", non_empty(keys.cert)),
            ("ssl-key", non_empty(keys.key)),
        ];
        let missing: Vec<&str> = files.iter().filter(|(_, f)| f.is_none()).map(|(key, _)| *key).collect();
        let [(_, Some(ca)), (_, Some(cert)), (_, Some(key))] = files else {
            if missing.len() < 3 {
                return bad(format!(
                    "`{}` is missing: TLS needs `ssl-ca`, `ssl-cert` and `ssl-key`",
                    missing.join("`, `")
                ));
            }
            if !nodes.is_empty() || roles.is_some() {
                return bad(
                    "`cert-allowed-cn` and `[roles]` need TLS: `ssl-ca`, `ssl-cert`, `ssl-key`".into()
                );
            }
            return Ok(None);
        };

        if nodes.is_empty() && !given.is_empty() {
            return bad(
                "`cert-allowed-cn` contains no name: list the common names of the masters and workers, or \
             remove the key to give full access to every certificate signed by the CA"
                    .into(),
            );
        }
        if let Some(roles) = &roles {
            if nodes.is_empty() {
                return bad(
                    "`[roles]` needs `cert-allowed-cn` with the common names of the masters and workers; \
                     otherwise every certificate signed by the CA has full access"
                        .into(),
                );
            }

            let mut known: Vec<&str> = nodes.iter().map(String::as_str).collect();
            for (name, role) in roles.assignments() {
                if known.contains(&name) {
                    let role = role.as_str();
                    return bad(format!(
                        "`{name}` in `[roles]` (`{role}`) has another role already, or is in `cert-allowed-cn`"
                    ));
                }
                known.push(name);
            }
        }

        Ok(Some(Self { ca: ca.into(), cert: cert.into(), key: key.into(), nodes, roles }))
    }

    /// Converts the configuration back to raw settings.
    pub fn to_keys(&self) -> TlsKeys {
        let text = |path: &PathBuf| Some(path.display().to_string());
        TlsKeys {
            ca: text(&self.ca),
            cert: text(&self.cert),
            key: text(&self.key),
            nodes: Some(self.nodes.clone()).filter(|nodes| !nodes.is_empty()),
            roles: self.roles.clone(),
        }
    }

    /// Returns the role of a verified certificate with this common name, or `None` if it has no access.
    pub fn role(&self, common_name: &str) -> Option<Role> {
        if let Some(role) = Role::of_member(common_name, &self.nodes) {
            return Some(role);
        }
        let roles = self.roles.as_ref()?;
        roles.assignments().find(|(name, _)| *name == common_name).map(|(_, role)| role)
    }

    /// Returns the role of a caller to whom another master has given the role `forwarded`: the lower of that role and
    /// the one here. `caller` is the escaped common name, to which a member adds `@` and its host. It is empty for a
    /// request of that master itself.
    pub fn role_of_forwarded(&self, caller: &str, forwarded: Role) -> Option<Role> {
        if caller.is_empty() {
            return Some(forwarded);
        }

        let escape = |name: &str| name.escape_default().to_string();
        let mut users = self.roles.iter().flat_map(Roles::assignments);
        let user_role = users.find(|(name, _)| escape(name) == caller).map(|(_, role)| role);

        let nodes = Vec::from_iter(self.nodes.iter().map(|name| escape(name)));
        let without_host = caller.rsplit_once('@').map_or(caller, |(name, _)| name);
        let member_role = Role::of_member(without_host, &nodes).or_else(|| Role::of_member(caller, &nodes));
        user_role.or(member_role).map(|role| role.min(forwarded))
    }

    /// Returns the name of the role of each common name that has one. Without `cert-allowed-cn`, `*` stands for every
    /// name.
    pub fn grants(&self) -> BTreeMap<String, String> {
        let members = if self.nodes.is_empty() { vec!["*".to_owned()] } else { self.nodes.clone() };
        let full = members.iter().filter(|name| !name.ends_with(WORKER_ONLY_SUFFIX));
        let workers = full.map(|name| format!("{name}{WORKER_ONLY_SUFFIX}"));
        let users = self.roles.iter().flat_map(Roles::assignments).map(|(name, _)| name.to_owned());

        let names = members.iter().cloned().chain(workers).chain(users);
        names.filter_map(|name| self.role(&name).map(|role| (name, role.as_str().to_owned()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> TlsKeys {
        let file = |name: &str| Some(name.to_owned());
        TlsKeys { ca: file("ca"), cert: file("cert"), key: file("key"), ..TlsKeys::default() }
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|n| (*n).to_owned()).collect()
    }

    #[test]
    fn inconsistent_settings_are_rejected_with_their_key() {
        assert_eq!(TlsConfig::from_keys(TlsKeys::default()).unwrap(), None);
        let roles = |viewer: &[&str]| Some(Roles { viewer: names(viewer), ..Roles::default() });
        let nodes = Some(names(&["dm"]));
        for (keys, expected) in [
            (TlsKeys { key: None, ..keys() }, "`ssl-key` is missing"),
            (TlsKeys { ca: Some(String::new()), ..keys() }, "`ssl-ca` is missing"),
            (TlsKeys { nodes: nodes.clone(), ..TlsKeys::default() }, "need TLS"),
            (TlsKeys { roles: roles(&["eve"]), ..keys() }, "needs `cert-allowed-cn`"),
            (TlsKeys { nodes: Some(names(&["", " "])), ..keys() }, "`cert-allowed-cn` contains no name"),
            (TlsKeys { roles: roles(&["dm"]), nodes: nodes.clone(), ..keys() }, "`dm` in `[roles]`"),
            (TlsKeys { roles: roles(&["a", "a"]), nodes, ..keys() }, "`a` in `[roles]`"),
        ] {
            let error = TlsConfig::from_keys(keys).unwrap_err();
            assert!(error.is(Code::TlsInvalid) && error.message.contains(expected), "{error}");
        }
    }

    /// Empty names come from `--cert-allowed-cn=dm,` or from an unset template variable.
    #[test]
    fn a_certificate_without_a_common_name_has_no_role() {
        let roles = Some(Roles { admin: names(&["", "ada"]), ..Roles::default() });
        let keys = TlsKeys { nodes: Some(names(&["dm", ""])), roles, ..keys() };
        let config = TlsConfig::from_keys(keys).unwrap().unwrap();
        assert_eq!((config.role(""), config.role("dm")), (None, Some(Role::Node)));
        assert_eq!(config.role("ada"), Some(Role::Admin));
        assert_eq!(config.nodes, names(&["dm"]));
    }

    #[test]
    fn a_common_name_has_one_role() {
        let all = TlsConfig::from_keys(keys()).unwrap().unwrap();
        assert_eq!(all.role("anybody"), Some(Role::Node));
        assert_eq!(all.role("dm:worker-only"), Some(Role::Worker));
        let roles = Roles { viewer: names(&["eve"]), operator: names(&["olga"]), admin: names(&["ada"]) };
        let keys = TlsKeys { nodes: Some(names(&[" dm "])), roles: Some(roles), ..keys() };
        let config = TlsConfig::from_keys(keys).unwrap().unwrap();
        let role = |name: &str| config.role(name);
        assert_eq!((role("dm"), role("ada"), role("mallory")), (Some(Role::Node), Some(Role::Admin), None));
        assert_eq!((role("eve"), role("olga")), (Some(Role::Viewer), Some(Role::Operator)));
        assert_eq!((role("dm:worker-only"), role("ada:worker-only")), (Some(Role::Worker), None));
        assert!(Role::Worker < Role::Viewer);
        assert!(Role::Viewer < Role::Operator && Role::Operator < Role::Admin && Role::Admin < Role::Node);
        assert_eq!(TlsConfig::from_keys(config.to_keys()).unwrap().unwrap(), config);
    }

    #[test]
    fn a_forwarded_caller_has_the_lower_of_its_two_roles() {
        let roles =
            Roles { viewer: names(&["zoë@example.com"]), admin: names(&["ada"]), ..Roles::default() };
        let keys = TlsKeys { nodes: Some(names(&["dm"])), roles: Some(roles), ..keys() };
        let config = TlsConfig::from_keys(keys).unwrap().unwrap();
        for (caller, forwarded, expected) in [
            ("ada", Role::Viewer, Some(Role::Viewer)),
            ("zo\\u{eb}@example.com", Role::Node, Some(Role::Viewer)),
            ("mallory", Role::Node, None),
            ("dm", Role::Node, Some(Role::Node)),
            ("dm@dm1", Role::Node, Some(Role::Node)),
            ("dm:worker-only@w1", Role::Worker, Some(Role::Worker)),
            ("", Role::Node, Some(Role::Node)),
        ] {
            assert_eq!(config.role_of_forwarded(caller, forwarded), expected, "{caller}");
        }
    }
}
