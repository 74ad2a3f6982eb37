//! Reports the servers that refuse a running subtask's logins.

use dm_dial::{Account, RefusalWatch};
use dm_proto::{
    config::Endpoint,
    error::{Code, Scope, shell_word},
};
use dm_worker_core::{context::SubtaskContext, status::SubtaskStatus};
use dm_worker_db::{
    credentials::login_for,
    failure::{Failure, server_role},
};
use tracing::{info, warn};

/// Shows a finding for as long as the source or the target refuses logins. It opens no connection itself: the polls of the
/// servers' roles log in every few seconds.
pub(super) async fn report_refused_logins(context: &SubtaskContext) -> ! {
    let status = &context.status;
    let for_source =
        format!("`dmctl change-password --source {} --password-file FILE`", shell_word(status.source_id()));
    let for_target =
        format!("`dmctl change-password --task {} --password-file FILE`", shell_word(status.task()));
    tokio::select! {
        never = report_server(status, &context.source.from, Scope::Upstream, &for_source) => never,
        never = report_server(status, &context.subtask.target, Scope::Downstream, &for_target) => never,
    }
}

/// Removes a finding when the attempt ends. If the next attempt is refused, its error says so.
struct ShownFinding<'a> {
    status: &'a SubtaskStatus,
    check: &'static str,
}

impl Drop for ShownFinding<'_> {
    fn drop(&mut self) {
        self.status.set_findings(self.check, &[]);
    }
}

/// `change_password` is the quoted command that stores a new password for the server.
async fn report_server(status: &SubtaskStatus, server: &Endpoint, scope: Scope, change_password: &str) -> ! {
    let check = if scope == Scope::Upstream { "source_logins" } else { "target_logins" };
    let shown = ShownFinding { status, check };
    let account = Account { host: &server.host, port: server.port, user: &server.user };
    let mut refusals = RefusalWatch::new(account, &login_for(server).password);

    loop {
        let was_refused = status.has_findings(shown.check);
        let finding = refusals.current().map(|cause| {
            let message = format!(
                "the {} refuses new logins of {account}, so the task will stop when it needs a new connection",
                server_role(scope)
            );
            let remedy = match &server.credential {
                Some(name) => format!("make the credential {name} supply the new one"),
                None => format!("run {change_password}"),
            };
            let advice =
                format!("If the password has changed, {remedy}. Otherwise repair the account, then run `dmctl doctor`.");
            Failure::new(Code::LoginsRefused, message).scope(scope).cause(cause).workaround(advice)
        });

        match &finding {
            Some(finding) if !was_refused => warn!(error = %finding, "logins are refused"),
            None if was_refused => info!(%account, "logins work again"),
            _ => {}
        }
        status.set_findings(shown.check, finding.as_slice());
        refusals.changed().await;
    }
}
