//! `cluster list-access`, and the commands that take access away. `remove-user` and `remove-host` connect by themselves,
//! because they also work while the cluster is down.

use std::{collections::BTreeMap, path::Path, time::Duration};

use dm_net::{MasterSurvey, Security};
use dm_proto::error::{Code, Error};
use dm_proto::error_text::has_code;
use dm_proto::pb::{ListAccessRequest, OfflineMemberRequest, RevokeKeysRequest};
use dm_proto::{MemberKind, is_key_fingerprint};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::wrap_in_json;
use crate::args::{OutputFormat, RemovalCommand};
use crate::client::{CallOptions, ClusterClient, none_if_unimplemented};
use crate::cluster_files::{Removal, Removals};
use crate::context::Context;
use crate::failure::Failure;
use crate::files::read_file;
use crate::retry::RETRY_DELAY;
use crate::terminal::escape_controls;
use crate::{ERROR_CODE, go_json, jsonpb};

/// How long the remaining masters get to elect a leader after a master was removed.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// The addresses of the masters, and the credentials for them.
pub(crate) struct Masters<'a> {
    pub security: &'a Security,
    pub addresses: &'a [String],
}

/// Why the cluster has not revoked a key.
enum NotRevoked {
    /// No master responds, or none has a leader.
    ClusterDown(Failure),
    Refused(Failure),
}

impl From<Failure> for NotRevoked {
    fn from(failure: Failure) -> Self {
        if has_code(&failure.text(), Code::NotLeader) {
            Self::ClusterDown(failure)
        } else {
            Self::Refused(failure)
        }
    }
}

impl From<NotRevoked> for Failure {
    fn from(reason: NotRevoked) -> Self {
        let (NotRevoked::ClusterDown(failure) | NotRevoked::Refused(failure)) = reason;
        failure
    }
}

/// What a command has done, and the error if the key is not revoked all the same.
struct Report {
    lines: Vec<String>,
    error: Option<Error>,
}

pub(super) async fn list_access(context: &mut Context) -> Result<String, Failure> {
    let call = context.masters.call(ListAccessRequest {}, CallOptions::default(), async |mut c, r| {
        none_if_unimplemented(c.list_access(r).await)
    });
    let response = call.await?.ok_or_else(|| earlier_version("list who has access"))?;
    jsonpb::format_message(&response, "ListAccessResponse")
}

/// Runs a command that takes access away, and returns its text in the format `output`.
pub(crate) async fn run_removal(
    masters: Masters<'_>,
    command: &RemovalCommand,
    output: Option<OutputFormat>,
) -> Result<String, Failure> {
    let report = match command {
        RemovalCommand::RemoveUser { user, directory } => {
            let mut removals = Removals::open(&directory.dir)?;
            let removal = removals.remove_user(user)?;
            remove(&masters, removals, removal).await?
        }
        RemovalCommand::RemoveHost { host, directory } => {
            let mut removals = Removals::open(&directory.dir)?;
            let removal = removals.remove_host(host)?;
            remove(&masters, removals, removal).await?
        }
        RemovalCommand::FinishRemovals { directory } => finish_removals(&masters, &directory.dir).await?,
        RemovalCommand::Revoke { certificates } => revoke(&masters, certificates).await?,
    };

    let text = escape_controls(&report.lines.join("\n"));
    let is_json = output == Some(OutputFormat::Json);
    let Some(error) = report.error else {
        return Ok(if is_json { wrap_in_json("msg", &text) } else { text + "\n" });
    };
    let response = json!({ "result": false, "msg": format!("{text}\n{error}"), "code": error.code });
    let stdout = if is_json { go_json::format_value(&response) } else { text };
    Err(Failure::Report { code: ERROR_CODE, stdout: stdout + "\n", error: Some(error.to_string()) })
}

/// Removes a user or a host from the cluster, and then from the directory. A refusal leaves the directory unchanged.
async fn remove(
    masters: &Masters<'_>,
    mut removals: Removals,
    mut removal: Removal,
) -> Result<Report, Failure> {
    let holder = removal.holder.clone();
    // The leader checks this too, but it may be down.
    if masters.security.own_key().is_some_and(|own| removal.keys().contains_key(&own)) {
        let error = Code::RevocationRefused
            .error(format!("cannot remove {holder}, because you connect with its key"));
        return Err(error.with_workaround("Set --profile to the profile of another administrator.").into());
    }

    let mut report = Report { lines: Vec::new(), error: None };
    match masters.remove(&removal, &removals.authorities()?).await {
        Ok(notes) => {
            removal.pending = false;
            report.lines.push(format!("Removed {holder}, and revoked its key."));
            if !removal.previous_keys.is_empty() {
                report
                    .lines
                    .push("Its keys from before `change-ca reissue --new-keys` are revoked too.".to_owned());
            }
            report.lines.extend(notes);
        }
        Err(NotRevoked::ClusterDown(cause)) => {
            report.lines.push(format!("The cluster is down: {}", cause.text()));
            report.lines.push(format!("Removed {holder} from the directory only."));
            report.error = Some(removals.pending_error(&removal));
        }
        Err(NotRevoked::Refused(failure)) => return Err(failure),
    }
    removals.save(removal.clone())?;

    report.lines.extend(next_steps(&removals, &removal)?);
    Ok(report)
}

fn next_steps(removals: &Removals, removal: &Removal) -> Result<Vec<String>, Error> {
    let is_host = removal.master.is_some() || removal.worker.is_some();
    let mut lines = Vec::new();
    if is_host {
        lines.push("The host may know the database passwords. Unless you trust it, change them.".to_owned());
    }
    if removal.master.is_some() {
        lines.push(
            "It also has secret.key, so rotate the secret key first, as\n\
             docs/guides/operating-a-cluster.md describes. Each user needs the new profile.toml."
                .to_owned(),
        );
    }
    if !is_host || removal.master.is_some() {
        lines.push(format!(
            "Install the changed files, which needs no restart:\n\n{}",
            removals.install_command()?
        ));
    }
    Ok(lines)
}

/// Finishes the pending removals, and revokes the keys of the others again, in case the masters were restored.
async fn finish_removals(masters: &Masters<'_>, dir: &Path) -> Result<Report, Failure> {
    let mut removals = Removals::open(dir)?;
    let authorities = removals.authorities()?;
    let (pending, finished): (Vec<_>, Vec<_>) =
        removals.records.iter().cloned().partition(|record| record.pending);

    // A key that the cluster refuses must not keep the others from being revoked.
    let mut failures = Vec::new();
    let mut notes = Vec::new();
    for removal in pending {
        match masters.remove(&removal, &authorities).await {
            Ok(new_notes) => {
                notes.extend(new_notes);
                removals.save(Removal { pending: false, ..removal })?;
            }
            Err(NotRevoked::ClusterDown(failure)) => return Err(failure),
            Err(NotRevoked::Refused(failure)) => {
                failures.push(format!("{}: {}", removal.holder, failure.text()))
            }
        }
    }

    // Only the keys of finished removals are revoked. Their members stay, because a name may have been added again.
    let request_for = |records: &[Removal]| RevokeKeysRequest {
        keys: records.iter().flat_map(Removal::keys).collect(),
        authorities: authorities.clone(),
        ..Default::default()
    };
    match masters.revoke(request_for(&finished), None).await {
        Ok(new_notes) => notes.extend(new_notes),
        Err(NotRevoked::Refused(_)) if finished.len() > 1 => {
            for record in &finished {
                match masters.revoke(request_for(std::slice::from_ref(record)), None).await {
                    Ok(new_notes) => notes.extend(new_notes),
                    Err(reason) => {
                        failures.push(format!("{}: {}", record.holder, Failure::from(reason).text()));
                    }
                }
            }
        }
        Err(reason) => failures.push(Failure::from(reason).text()),
    }
    if !failures.is_empty() {
        return Err(Failure::message(failures.join("\n")));
    }

    notes.sort();
    notes.dedup();
    let summary =
        format!("The keys of all removed users and hosts ({}) are revoked.", removals.records.len());
    Ok(Report { lines: [vec![summary], notes].concat(), error: None })
}

/// Revokes keys, each of which is given as a certificate file or as a fingerprint.
async fn revoke(masters: &Masters<'_>, certificates: &[String]) -> Result<Report, Failure> {
    let mut keys = BTreeMap::new();
    let mut lines = Vec::new();
    for word in certificates {
        if is_key_fingerprint(word) {
            keys.insert(word.clone(), format!("fingerprint {}", &word[..8]));
            lines.push(format!("Revoked the key with the fingerprint {word}, if there is one."));
        } else {
            let holder = masters.security.verified_subject(word, &read_file(word)?)?;
            lines.push(format!("Revoked the key of certificate {}: {}", holder.common_name, holder.key));
            keys.insert(holder.key, format!("certificate {}", holder.common_name));
        }
    }

    if certificates.iter().any(|word| is_key_fingerprint(word)) {
        lines.push(
            "A fingerprint is not checked against any certificate. If it is that of a certificate, and not of its key,\n\
             nobody has lost access. `dmctl cluster revoke FILE` is safer."
                .to_owned(),
        );
    }
    lines.extend(masters.revoke(RevokeKeysRequest { keys, ..Default::default() }, None).await?);
    Ok(Report { lines, error: None })
}

impl Masters<'_> {
    /// Removes the holder's members from the cluster, revokes its key, and returns the leader's notes.
    async fn remove(&self, removal: &Removal, authorities: &[String]) -> Result<Vec<String>, NotRevoked> {
        let request = RevokeKeysRequest {
            keys: removal.keys(),
            authorities: authorities.to_vec(),
            ..Default::default()
        };
        if removal.master.is_none() && removal.worker.is_none() {
            return self.revoke(request, None).await;
        }

        // No member may be removed from the wrong cluster, or for a key that then cannot be revoked.
        let dry_run = RevokeKeysRequest {
            dry_run: true,
            leaving_master: removal.master.clone().unwrap_or_default(),
            leaving_worker: removal.worker.clone().unwrap_or_default(),
            ..request.clone()
        };
        let mut notes = self.revoke(dry_run, None).await?;

        // The worker comes first. It is the more likely to be refused, and it registers again when it restarts.
        let removed_master = removal.master.as_deref();
        for (kind, name) in [(MemberKind::Worker, &removal.worker), (MemberKind::Master, &removal.master)] {
            if let Some(name) = name {
                self.offline_member(kind, name, removed_master).await?;
            }
        }

        let deadline = Instant::now() + ELECTION_TIMEOUT;
        loop {
            match self.revoke(request.clone(), removed_master).await {
                Err(NotRevoked::ClusterDown(_)) if Instant::now() < deadline => sleep(RETRY_DELAY).await,
                revoked => {
                    notes.extend(revoked?);
                    return Ok(notes);
                }
            }
        }
    }

    async fn offline_member(
        &self,
        kind: MemberKind,
        name: &str,
        avoid: Option<&str>,
    ) -> Result<(), NotRevoked> {
        let request = OfflineMemberRequest { r#type: kind.into(), name: name.to_owned(), if_exists: true };
        let mut client = self.connect(avoid).await?;
        let response =
            client.call(request, CallOptions::default(), async |mut c, r| c.offline_member(r).await).await?;
        if response.result { Ok(()) } else { Err(NotRevoked::Refused(Failure::message(response.msg))) }
    }

    /// Sends a request to revoke keys, and returns the leader's notes.
    async fn revoke(
        &self,
        request: RevokeKeysRequest,
        avoid: Option<&str>,
    ) -> Result<Vec<String>, NotRevoked> {
        let mut client = self.connect(avoid).await?;
        let call = client.call(request, CallOptions::default(), async |mut c, r| {
            none_if_unimplemented(c.revoke_keys(r).await)
        });
        let response = call.await?.ok_or_else(|| earlier_version("revoke keys"))?;
        if response.result {
            Ok(response.notes)
        } else {
            Err(NotRevoked::Refused(Failure::message(response.msg)))
        }
    }

    /// Connects to a master, if possible to another one than `avoid`, which is about to lose its access.
    async fn connect(&self, avoid: Option<&str>) -> Result<ClusterClient, NotRevoked> {
        let survey = MasterSurvey::run(self.security, self.addresses, &|status| status.has_leader).await;
        let others = survey.masters.iter().filter(|master| Some(master.status.name.as_str()) != avoid);
        let mut addresses = Vec::from_iter(others.map(|master| master.address.clone()));
        if addresses.is_empty() {
            addresses = self.addresses.to_vec();
        }

        // A master that rejects the caller's certificate is not down. It may belong to another cluster.
        let is_rejected = survey.masters.is_empty() && survey.has_rejection;
        match ClusterClient::connect(self.security.clone(), addresses).await {
            Ok(client) => Ok(client),
            Err(failure) if is_rejected || !has_code(&failure.text(), Code::CtlConnect) => {
                Err(NotRevoked::Refused(failure))
            }
            Err(failure) => Err(NotRevoked::ClusterDown(failure)),
        }
    }
}

/// Returns the error for an RPC that the server lacks. A worker and a master's peer port lack it too.
fn earlier_version(action: &str) -> Failure {
    let error = Code::InvalidOperation.error(format!(
        "the masters run an earlier version that cannot {action}, or the address is not a master's client port"
    ));
    let advice = "Set --master-addr to the `master-addr` of a dm-master, whose port is 8261 by default. \
                  Upgrade all masters if the address is right, then run the command again.";
    error.with_workaround(advice).into()
}
