//! Gives the task of an earlier run the passwords and TLS files of this run.

use super::migration::Migration;
use super::server::{Server, Side};
use super::start::parse_tree;
use crate::commands::send_password_change;
use crate::failure::Failure;
use crate::terminal::Tone;
use dm_proto::error::Code;
use dm_proto::error_text::has_code;
use dm_proto::pb::{CfgType, ChangePasswordRequest};
use serde_json::Value;

impl Migration {
    /// Stores the logins with which this run has just connected to both servers. Returns false if the masters are too
    /// old for that. Another address, user or password program is a change of the task, which the caller applies.
    pub(super) async fn store_probed_logins(&mut self, stored_task: &str) -> Result<bool, Failure> {
        for side in [Side::Source, Side::Target] {
            let stored = self.stored_connection(side, stored_task).await?;
            let server = self.server(side);
            if !server.is_same_account(&stored)
                || server.password_command.is_some()
                || has_credential(&stored)
            {
                continue;
            }

            // The probe has used an empty password if none was given.
            let mut request = ChangePasswordRequest { skip_check: true, ..server.login_request()? };
            request.password.get_or_insert_default();
            match self.send_login(side, request).await {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(failure) if has_code(&failure.text(), Code::PasswordChangeUnsupported) => {
                    return Ok(false);
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(true)
    }

    /// Stores the logins during or after a switch, when a server may be down. A failure is only a warning, because the
    /// switch and the reverse task must continue with the stored logins.
    pub(super) async fn store_logins_after_switch(&mut self, stored_task: &str) {
        for side in [Side::Source, Side::Target] {
            if let Err(failure) = self.check_and_store_login(side, stored_task).await {
                let text = format!("the {} keeps its stored login: {}", side.name(), failure.text());
                self.console.entry(Tone::Warning, "Warning", &self.context.wording.apply(&text));
            }
        }
    }

    async fn check_and_store_login(&mut self, side: Side, stored_task: &str) -> Result<(), Failure> {
        let stored = self.stored_connection(side, stored_task).await?;
        let server = self.server(side);
        if !server.is_same_account(&stored) {
            return Err(Failure::message(
                "its user cannot change once the task is switched or being switched",
            ));
        }
        match (server.password_command.is_some(), has_credential(&stored)) {
            (false, false) => {}
            (true, true) => return Ok(()),
            _ => {
                return Err(Failure::message("a password program cannot be added or removed after a switch"));
            }
        }
        if server.has_other_ssl_mode(&stored) {
            let text =
                format!("the {} keeps its `ssl-mode`, which cannot change after a switch", side.name());
            self.console.entry(Tone::Warning, "Warning", &text);
        }

        let request = server.login_request()?;
        if request.password.is_some() || request.ssl_ca.is_some() || request.ssl_cert.is_some() {
            self.send_login(side, request).await?;
        }
        Ok(())
    }

    /// Sends `request` for the account of `side`, and prints what has changed. Returns false if the masters lack the RPC.
    async fn send_login(&mut self, side: Side, mut request: ChangePasswordRequest) -> Result<bool, Failure> {
        match side {
            Side::Source => request.source = self.plan.source_id(),
            Side::Target => request.task.clone_from(&self.plan.task),
        }

        let Some(response) = send_password_change(&mut self.context, request).await? else {
            return Ok(false);
        };
        if !response.changed.is_empty() {
            self.console.entry(Tone::Good, "Login", &response.msg);
        }
        Ok(true)
    }

    fn server(&self, side: Side) -> &Server {
        match side {
            Side::Source => &self.plan.source,
            Side::Target => &self.plan.target,
        }
    }

    /// Returns the stored block `from` or `target-database` without its secrets, or null if there is no such source.
    async fn stored_connection(&mut self, side: Side, stored_task: &str) -> Result<Value, Failure> {
        if side == Side::Target {
            return Ok(parse_tree(stored_task)?["target-database"].take());
        }
        match self.stored_file(CfgType::SourceType, self.plan.source_id()).await? {
            Some(file) => Ok(parse_tree(&file)?["from"].take()),
            None => Ok(Value::Null),
        }
    }
}

/// Returns whether a stored connection block takes its password from the worker.
fn has_credential(stored: &Value) -> bool {
    stored["credential"].is_string()
}
