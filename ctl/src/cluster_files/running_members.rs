//! Asks the running members what the directory cannot know: their release, and the files that they have installed.
//!
//! The directory may be on a machine that reaches no member. So a member that does not respond is reported, and never
//! stops a command.

use std::{sync::Arc, time::Duration};

use dm_net::{ExpectedWorker, MasterSurvey, Security};
use dm_proto::config::{TlsConfig, TlsKeys};
use dm_proto::error::{Code, Error};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::authority::Holder;
use super::configs::{self, MASTER_FILE};
use super::directory::Directory;

/// A member reloads its files every second, so it may not yet use those that a script has just installed.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Queries the masters of `hosts`.
pub(super) async fn survey_masters(directory: &Directory, hosts: &[String]) -> Result<MasterSurvey, Error> {
    let masters = configs::read_masters(directory, hosts)?;
    let addresses: Vec<_> = masters.into_iter().map(|master| master.advertise_addr).collect();
    Ok(match master_credentials(directory, hosts) {
        Ok(security) => MasterSurvey::run(&security, &addresses, &|_| false).await,
        // An expired certificate, for example, leaves the masters as unknown as a firewall does.
        Err(error) => {
            let failures = addresses.into_iter().map(|address| (address, error.message.clone())).collect();
            MasterSurvey { failures, ..MasterSurvey::default() }
        }
    })
}

/// The members that are not known to work with the pending changes of a directory, each with the reason.
#[derive(Default)]
pub(super) struct Trial {
    /// The members that accept the saved files, and not the changed ones.
    pub rejecting: Vec<String>,
    /// The members that cannot be reached with the saved files either.
    pub unreachable: Vec<String>,
}

/// Connects to every member as a master would that has installed the pending changes.
pub(super) async fn try_changes(directory: &Directory, hosts: &[String]) -> Result<Trial, Error> {
    let changed = master_credentials(directory, hosts)?;
    let saved = master_credentials(&directory.saved(), hosts).ok();
    let members = list_members(directory, hosts)?;
    let outcomes = join_all(members.iter().map(|member| member.try_changes(saved.as_ref(), &changed))).await;

    let mut trial = Trial::default();
    for (Member { host, program, .. }, outcome) in members.iter().zip(outcomes) {
        match outcome {
            Outcome::Accepts => {}
            Outcome::Rejects(reason) => trial.rejecting.push(format!("{program} on {host} ({reason})")),
            Outcome::Unreachable(reason) => trial.unreachable.push(format!("{program} on {host} ({reason})")),
        }
    }
    Ok(trial)
}

struct Member<'a> {
    host: &'a str,
    program: &'static str,
    address: String,
}

enum Outcome {
    Accepts,
    Rejects(String),
    Unreachable(String),
}

impl Member<'_> {
    async fn try_changes(&self, saved: Option<&Security>, changed: &Security) -> Outcome {
        let Err(mut reason) = self.connect(changed).await else { return Outcome::Accepts };
        let Some(saved) = saved else { return Outcome::Unreachable(reason) };
        if let Err(reason) = self.connect(saved).await {
            return Outcome::Unreachable(reason);
        }

        let deadline = Instant::now() + RELOAD_TIMEOUT;
        while Instant::now() < deadline {
            sleep(RETRY_DELAY).await;
            match self.connect(changed).await {
                Ok(()) => return Outcome::Accepts,
                Err(latest) => reason = latest,
            }
        }
        Outcome::Rejects(reason)
    }

    /// Sends one request. A worker responds that it lacks this RPC, which proves just as well that both sides have
    /// accepted the other's certificate.
    async fn connect(&self, security: &Security) -> Result<(), String> {
        let security = security.towards(&Arc::new(ExpectedWorker::new(self.host)));
        let mut survey = MasterSurvey::run(&security, std::slice::from_ref(&self.address), &|_| true).await;
        survey.failures.pop().map_or(Ok(()), |(_, reason)| Err(reason))
    }
}

fn list_members<'a>(directory: &Directory, hosts: &'a [String]) -> Result<Vec<Member<'a>>, Error> {
    let mut members = Vec::new();
    for host in hosts {
        for master in configs::read_masters(directory, std::slice::from_ref(host))? {
            members.push(Member { host, program: "dm-master", address: master.advertise_addr });
        }
        if let Some(address) = configs::worker_address(directory, host)? {
            members.push(Member { host, program: "dm-worker", address });
        }
    }
    Ok(members)
}

/// Loads the TLS files of the first host that has a master, including their pending changes.
fn master_credentials(directory: &Directory, hosts: &[String]) -> Result<Security, Error> {
    let mut holders = hosts.iter().map(|host| Holder::Host(host));
    let holder = holders.find(|holder| directory.has(&holder.file(MASTER_FILE))).ok_or_else(|| {
        Code::ClusterFiles.error(format!("no host in {} has a master", directory.path("hosts").display()))
    })?;

    // `Security` reads only files. The copies stay inside the private directory, because one of them is a key.
    let root = directory.path("");
    let scratch = tempfile::tempdir_in(&root).map_err(|error| {
        Code::ClusterFiles.error(format!("cannot write to {}", root.display())).with_cause(error)
    })?;
    let mut copies = Directory::open(scratch.path());
    let mut copy = |name: &str| {
        copies.write(name, directory.read(&holder.file(name))?);
        Ok::<_, Error>(Some(copies.path(name).display().to_string()))
    };
    let keys = TlsKeys {
        ca: copy("ca.pem")?,
        cert: copy("node.pem")?,
        key: copy("node.key")?,
        ..TlsKeys::default()
    };
    copies.save()?;
    Security::for_client(TlsConfig::from_keys(keys)?.as_ref())
}
