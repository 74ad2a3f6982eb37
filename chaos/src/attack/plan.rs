//! The configuration file of `dm-chaos attack`.
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use anyhow::{Context, Result, bail, ensure};
use dm_net::Security;
use dm_proto::config::{JoinTokenConfig, TlsConfig, TlsKeys};
use dmctl::{args::ConnectionArgs, profile::Profile};
use mysql_async::Opts;
use serde::Deserialize;

/// The user's cluster, and the commands that inject and heal faults in it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Plan {
    /// Client addresses of the masters, comma-separated. Without them, the connection is that of `dmctl`.
    #[serde(default)]
    pub masters: String,
    /// The TLS files for connections to the masters, as in `dmctl`.
    ssl_ca: Option<String>,
    ssl_cert: Option<String>,
    ssl_key: Option<String>,
    /// The file with the join token, as in `dmctl`.
    join_token_path: Option<String>,
    /// The running task that migrates the ledger's schemas.
    pub task: String,
    /// `mysql://user:password@host:port` of the target.
    target: String,
    pub sources: Vec<Source>,
    /// The shell commands that inject faults, by fault name.
    pub faults: BTreeMap<String, String>,
    /// The shell commands that heal the faults that do not end by themselves.
    #[serde(default)]
    pub heal: BTreeMap<String, String>,
    /// The faults that leave no member to take over, such as the loss of the majority. Only the recovery is checked.
    #[serde(default)]
    pub outages: BTreeSet<String>,
}

/// A source on which a ledger is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Source {
    /// `source-id`.
    pub id: String,
    /// `mysql://user:password@host:port` of the source.
    url: String,
    /// The ledger's schema. The task must migrate it without renaming it, and it must contain no other
    /// tables.
    pub schema: String,
}

impl Plan {
    /// Reads and validates the file.
    pub(super) fn read(file: &Path) -> Result<Self> {
        let text =
            std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
        let mut plan = Self::parse(&text).with_context(|| file.display().to_string())?;
        // A file that names its masters must not get the credentials of another cluster.
        if plan.masters.is_empty() {
            plan.use_profile().with_context(|| format!("{} names no `masters`", file.display()))?;
        }
        Ok(plan)
    }

    /// Takes the masters, and the credentials that the file lacks, from where `dmctl` takes them.
    fn use_profile(&mut self) -> Result<()> {
        let profile = Profile::resolve(&ConnectionArgs::default())?;
        let addresses = profile.master_addr.unwrap_or_default();
        let addresses = addresses.split(',').map(str::trim).filter(|address| !address.is_empty());
        let addresses = addresses.map(|address| address.split_once("://").map_or(address, |(_, rest)| rest));
        self.masters = Vec::from_iter(addresses).join(",");
        ensure!(!self.masters.is_empty(), "add that key, or set DM_PROFILE to a profile of dmctl");

        self.ssl_ca = self.ssl_ca.take().or(profile.ssl_ca);
        self.ssl_cert = self.ssl_cert.take().or(profile.ssl_cert);
        self.ssl_key = self.ssl_key.take().or(profile.ssl_key);
        let token_path = profile.join_token_path.filter(|path| !path.is_empty());
        self.join_token_path = self.join_token_path.take().or(token_path);
        Ok(())
    }

    fn parse(text: &str) -> Result<Self> {
        // The parser's error quotes the line or the value, which may contain a password.
        let plan: Self = toml::from_str(text).map_err(|error| {
            let line = error.span().map_or(1, |span| text[..span.start].matches('\n').count() + 1);
            anyhow::anyhow!("line {line}: {}", error.message().split('"').next().unwrap_or_default())
        })?;

        ensure!(
            !plan.sources.is_empty(),
            "no [[sources]]: add at least one source on which to write the test tables"
        );
        ensure!(!plan.faults.is_empty(), "no [faults]: add at least one command that injects a fault");
        if let Some(name) = plan.heal.keys().find(|name| !plan.faults.contains_key(*name)) {
            bail!("`{name}` is listed in [heal] but not in [faults]");
        }
        if let Some(name) = plan.outages.iter().find(|name| !plan.faults.contains_key(*name)) {
            bail!("`{name}` is listed in `outages` but not in [faults]");
        }

        for (n, source) in plan.sources.iter().enumerate() {
            let schema = &source.schema;
            let plain = schema.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            ensure!(
                plain && !schema.is_empty(),
                "invalid schema name `{schema}`: use only letters, digits and _"
            );
            let twice = plan.sources[..n].iter().any(|other| other.schema == *schema);
            ensure!(!twice, "schema `{schema}` is used by two sources: give each source its own schema");
            source.opts()?;
        }

        plan.target()?;
        Ok(plan)
    }

    /// Returns the credentials for connections to the masters.
    pub(super) fn security(&self) -> Result<Security> {
        let config = TlsConfig::from_keys(TlsKeys {
            ca: self.ssl_ca.clone(),
            cert: self.ssl_cert.clone(),
            key: self.ssl_key.clone(),
            ..TlsKeys::default()
        })?;
        let token =
            self.join_token_path.as_ref().map(|path| JoinTokenConfig { path: path.into(), optional: true });
        Ok(Security::for_client(config.as_ref())?.with_join_token(token.as_ref())?)
    }

    pub(super) fn target(&self) -> Result<Opts> {
        parse_url(&self.target, "target")
    }
}

impl Source {
    pub(super) fn opts(&self) -> Result<Opts> {
        parse_url(&self.url, &self.id)
    }
}

/// Parses a MySQL URL. The error names `server` but omits the URL, which contains a password.
fn parse_url(url: &str, server: &str) -> Result<Opts> {
    Opts::from_url(url)
        .ok()
        .with_context(|| format!("invalid URL for {server}: expected mysql://user:password@host:port"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_for_systemd_is_valid() {
        let plan = Plan::parse(crate::attack::SAMPLE_FILE).unwrap();
        assert!(plan.faults.keys().eq(plan.heal.keys()));
    }

    const GOOD: &str = "masters = 'a:8261'\ntask = 't'\ntarget = 'mysql://u:secret@t:4000'\n[[sources]]\nid = 's'\n\
                        url = 'mysql://u:secret@s:3306'\nschema = 'ledger'\n[faults]\nkill = 'ssh w1 reboot'\n";

    #[test]
    fn invalid_files_are_rejected_without_showing_passwords() {
        let plan = Plan::parse(GOOD).unwrap();
        assert_eq!((plan.faults["kill"].as_str(), plan.heal.len()), ("ssh w1 reboot", 0));
        let broken = [
            (GOOD.replace("[faults]\nkill = 'ssh w1 reboot'\n", "[faults]\n"), "no [faults]"),
            (format!("{GOOD}[heal]\nstart = 'x'\n"), "`start`"),
            (format!("outages = ['flood']\n{GOOD}"), "`flood`"),
            (GOOD.replace("mysql://u:secret@t", "u:secret@t"), "target"),
            (
                GOOD.replace("target = 'mysql://u:secret@t:4000'", "target = 'mysql://u:secret@t:4000"),
                "line 3",
            ),
            (GOOD.replace("'ledger'", "'led`ger'"), "letters"),
            (GOOD.replace("task =", "tusk ="), "line 2"),
            (
                "masters = 'a:1'
sources = ['mysql://u:secret@s:3306']
"
                .to_owned(),
                "line 2",
            ),
        ];
        for (text, words) in broken {
            let error = format!("{:#}", Plan::parse(&text).err().unwrap());
            assert!(error.contains(words) && !error.contains("secret"), "{error}");
        }
    }
}
