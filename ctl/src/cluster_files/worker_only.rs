//! Chooses the certificate of a new host that runs no master.

use dm_proto::error::Error;

use super::directory::Directory;
use super::running_members::survey_masters;
use crate::args::HostCertificate;

const NARROWING: &str = "docs/reference/tls.md describes how to replace it once all masters are upgraded.";

/// A kind of certificate, and what the operator must know about it.
pub(super) struct Choice {
    pub kind: HostCertificate,
    pub remark: String,
}

/// Returns the `requested` kind, or else asks the masters of `hosts`. Only a master that responds, and is too old,
/// leads to full access: a worker that cannot register is noticed, and a certificate that allows too much is not.
pub(super) async fn choose_certificate(
    directory: &Directory,
    hosts: &[String],
    requested: Option<HostCertificate>,
) -> Result<Choice, Error> {
    let mut remark = "Its certificate allows only the work of its own worker.".to_owned();
    match requested {
        Some(kind @ HostCertificate::WorkerOnly) => return Ok(Choice { kind, remark }),
        Some(kind @ HostCertificate::Full) => {
            return Ok(Choice {
                kind,
                remark: format!("Its certificate has a master's full access.\n{NARROWING}"),
            });
        }
        None => {}
    }

    let survey = survey_masters(directory, hosts).await?;
    if let Some(old) = survey.masters.iter().find(|master| !master.status.accepts_worker_only) {
        let remark = format!(
            "Its certificate has a master's full access, because the master at {} runs\n\
             release 0.4.0 or earlier, which rejects a worker-only certificate.\n{NARROWING}",
            old.address
        );
        return Ok(Choice { kind: HostCertificate::Full, remark });
    }

    if !survey.failures.is_empty() {
        let unknown: Vec<_> =
            survey.failures.iter().map(|(address, cause)| format!("{address} ({cause})")).collect();
        remark += &format!(
            "\nRelease 0.4.0 and earlier reject it, and the release of these masters is unknown:\n  {}\n\
             If they are that old, upgrade them before you start the host. Or delete the host's\n\
             directory, and repeat this command with `--certificate full`.",
            unknown.join("\n  ")
        );
    }
    Ok(Choice { kind: HostCertificate::WorkerOnly, remark })
}
