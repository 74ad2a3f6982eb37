//! Has a worker connect to both servers, which decides on TLS and on whether the binlog can be followed.

use super::migration::{Migration, require_success};
use super::plan::to_request;
use super::server::{Server, Side};
use super::tls_options::Tls;
use crate::client::{CallOptions, ClusterClient, none_if_unimplemented};
use crate::failure::Failure;
use crate::terminal::Tone;
use dm_proto::CheckState;
use dm_proto::error::Code;
use dm_proto::pb::{InspectSourceRequest, InspectSourceResponse};
use serde_json::json;
use std::io::IsTerminal;

/// The errors of MySQL (3118, 3955) and MariaDB (4150, 4151) for a locked account.
const LOCKED_ACCOUNT_ERRORS: [u32; 4] = [3118, 3955, 4150, 4151];

impl Migration {
    /// Connects to both servers and prints what they are. Returns the result for the source.
    pub(super) async fn probe_servers(&mut self) -> Result<InspectSourceResponse, Failure> {
        let options = self.options();
        let Self { plan, context, console, .. } = self;
        let mut source_client = context.masters.clone();
        let mut target_client = context.masters.clone();
        let (source, target) = tokio::join!(
            Box::pin(probe(&mut source_client, options, &mut plan.source)),
            Box::pin(probe(&mut target_client, options, &mut plan.target))
        );

        let source = source?;
        let Some(facts) = &source.server else {
            return Err(match source.lines.iter().find(|line| line.state() == CheckState::Failure) {
                Some(line) => Code::MigrationStopped.error(&line.message).into(),
                None => outdated_cluster(),
            });
        };
        plan.source_facts = facts.clone();
        console.entry(Tone::Strong, "Source", &describe(&plan.source, &source));

        let target = target?;
        console.entry(Tone::Strong, "Target", &describe(&plan.target, &target));
        plan.target_facts = target.server.unwrap_or_default();
        Ok(source)
    }

    /// Offers a one-time copy if the source has no row binlog. If the user declines or cannot be asked, the pre-check
    /// reports the missing binlog together with all other problems.
    pub(super) async fn offer_copy(&mut self) -> Result<(), Failure> {
        let args = &self.plan.args;
        if self.plan.source_facts.row_binlog || args.copy_only {
            return Ok(());
        }

        let question = "No row binlog. Copy the databases once, without later changes?";
        let may_ask = std::io::stdin().is_terminal() && !args.switch.cutover && !args.switch.yes;
        if may_ask && self.context.confirm(question).await? == Some(true) {
            self.plan.args.copy_only = true;
        }
        Ok(())
    }

    pub(super) fn no_binlog_error(&self) -> Failure {
        let message = format!("the source {} has no row binlog to follow", self.plan.source.address());
        let advice = "Change the setting. For a one-time copy instead, stop the writes on the source and use --copy-only.";
        Code::MigrationStopped.error(message).with_workaround(advice).into()
    }
}

/// Connects to `server`, and replaces [`Tls::Preferred`] by the setting that works.
async fn probe(
    masters: &mut ClusterClient,
    options: CallOptions,
    server: &mut Server,
) -> Result<InspectSourceResponse, Failure> {
    let requested = server.tls;
    let mut cause = String::new();
    let mut server_error = 0;
    for tls in requested.attempts() {
        server.tls = tls;
        let file = to_request(&json!({
            "source-id": format!("migrate-{}", server.side.name()),
            "from": server.connection_block(),
            "require-binlog": server.side == Side::Source,
        }))?;
        let request = InspectSourceRequest { file, ..Default::default() };
        let call =
            masters.call(request, options, async |mut c, r| none_if_unimplemented(c.inspect_source(r).await));
        let response = call.await?.ok_or_else(outdated_cluster)?;
        require_success(response.msg.is_empty(), &response.msg, &[])?;

        let line = response
            .lines
            .iter()
            .find(|line| line.name == "source_connection")
            .ok_or_else(outdated_cluster)?;
        if line.state() == CheckState::Success {
            return Ok(response);
        }
        let reported = if line.cause.is_empty() { &line.message } else { &line.cause };
        // The user has named a program, and has never seen the name of its credential.
        let name = server.credential_name(tls);
        cause = reported
            .replace(&format!("credential {name}: "), "")
            .replace(&format!(" (credential {name})"), "");
        server_error = line.server_error;
        // Do not try again without TLS if the server itself has returned the error. The cause is then not a lack of
        // TLS, and a second failed login could lock the account.
        if server_error != 0 {
            break;
        }
    }

    server.tls = requested;
    let advice = connection_advice(server, server_error, &cause);
    let message = format!("cannot connect to the {} {}", server.side.name(), server.address());
    Err(Code::MigrationStopped.error(message).with_cause(cause).with_workaround(advice).into())
}

fn connection_advice(server: &Server, server_error: u32, cause: &str) -> String {
    if LOCKED_ACCOUNT_ERRORS.contains(&server_error) {
        return format!(
            "As an administrator, run \"ALTER USER '{}'@'%' ACCOUNT UNLOCK;\" on the {}. Replace % if the account has \
             another host. Check the password before you try again.",
            server.user.replace('\'', "''"),
            server.side.name()
        );
    }

    let origin = match &server.password_command {
        Some(program) if cause.contains("gave no password") => {
            return format!(
                "Run {} by hand to see its error. It must print only the password and exit with 0, without a terminal.",
                program.display()
            );
        }
        Some(program) => format!("the output of {}, which runs without a terminal", program.display()),
        None => {
            format!("the URL, {}, the option file, MYSQL_PWD or a prompt", server.side.password_variable())
        }
    };
    format!("Check the host, the port, the user and `ssl-mode` in the URL. The password comes from {origin}.")
}

fn describe(server: &Server, response: &InspectSourceResponse) -> String {
    let product = match &response.server {
        None => "a server",
        // A worker of an earlier release reports only the version.
        Some(facts) if facts.product.is_empty() => &facts.version,
        Some(facts) => &facts.product,
    };
    let tls = if server.tls == Tls::Disabled { "not encrypted" } else { "TLS" };
    format!("{} on {product} at {}, {tls}", server.describe_databases(), server.address())
}

fn outdated_cluster() -> Failure {
    let error = Code::MigrationStopped.error("a master or a worker is too old for `dmctl migrate`");
    error.with_workaround("Upgrade dm-master and dm-worker to the version of dmctl.").into()
}
