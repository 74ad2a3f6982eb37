//! `change-password`.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use dm_proto::config::read_tls_file;
use dm_proto::error::{Code, Error};
use dm_proto::error_text::has_code;
use dm_proto::pb::{ChangePasswordRequest, ChangePasswordResponse};

use crate::args::ChangePassword;
use crate::client::{CallOptions, none_if_unimplemented};
use crate::context::Context;
use crate::failure::Failure;
use crate::files::{read_file, resolve_task_name};
use crate::jsonpb;
use crate::output::write_stderr;
use crate::terminal::read_without_echo;

/// How often a request is repeated while a switch or a restore delays it.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Runs the command. A refusal is a failure, so that a rotation script does not then discard the old password.
pub(super) async fn run_change_password(
    context: &mut Context,
    args: ChangePassword,
    mut sources: Vec<String>,
) -> Result<String, Failure> {
    if sources.len() > 1 || (sources.is_empty() && args.task.is_none()) {
        let advice = "Name one source with --source, or with --task the task whose target has the account.";
        return Err(invalid("the command needs exactly one account").with_workaround(advice).into());
    }

    let read =
        |key: &str, path: &Option<String>| path.as_deref().map(|path| read_tls_file(key, path)).transpose();
    let mut request = ChangePasswordRequest {
        source: sources.pop().unwrap_or_default(),
        task: args.task.map(resolve_task_name).unwrap_or_default(),
        password: None,
        ssl_ca: read("ssl-ca", &args.new_ssl_ca)?,
        ssl_cert: read("ssl-cert", &args.new_ssl_cert)?,
        ssl_key: read("ssl-key", &args.new_ssl_key)?,
        skip_check: args.skip_check,
    };

    let has_tls_files = request.ssl_ca.is_some() || request.ssl_cert.is_some();
    if args.password_file.is_some() || !has_tls_files {
        request.password = Some(read_password(context, args.password_file.as_deref()).await?);
    }

    let unsupported = || Code::PasswordChangeUnsupported.error("a master is too old for `change-password`");
    let response = send_password_change(context, request).await?.ok_or_else(unsupported)?;
    jsonpb::format_message(&response, "ChangePasswordResponse")
}

/// Sends the request, and repeats it for up to `--rpc-timeout` while it is too early. Returns `None` if the masters
/// lack the RPC.
pub(crate) async fn send_password_change(
    context: &mut Context,
    request: ChangePasswordRequest,
) -> Result<Option<ChangePasswordResponse>, Failure> {
    let started = Instant::now();
    let mut is_waiting = false;
    loop {
        let call = context.masters.call(request.clone(), CallOptions::default(), async |mut c, r| {
            none_if_unimplemented(c.change_password(r).await)
        });
        let Some(response) = call.await? else { return Ok(None) };
        if response.result {
            return Ok(Some(response));
        }
        if !has_code(&response.msg, Code::PasswordChangeTooEarly) || started.elapsed() >= context.rpc_timeout
        {
            return Err(Failure::message(response.msg));
        }

        if !is_waiting {
            is_waiting = true;
            let notice =
                "Waiting, because a switch can still be undone or a restored task is not confirmed.\n";
            context.progress.suspend(|| write_stderr(notice));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn read_password(context: &mut Context, file: Option<&str>) -> Result<String, Failure> {
    let text = match file {
        None | Some("-") if std::io::stdin().is_terminal() => {
            // The spinner would overwrite the prompt.
            context.progress.clear();
            let typed = read_without_echo("New password: ").await;
            typed.map_err(|error| invalid("cannot read the password from the terminal").with_cause(error))?
        }
        Some("-") => context.read_line().await?.unwrap_or_default(),
        Some(path) => read_file(path)?,
        None => {
            let advice = "Add --password-file with a file, or with `-` for standard input.";
            return Err(invalid("there is no terminal on which to ask").with_workaround(advice).into());
        }
    };
    Ok(parse_password(&text)?.to_owned())
}

/// Returns the only line of `text`. Spaces belong to the password.
fn parse_password(text: &str) -> Result<&str, Error> {
    let password = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    let advice = "Supply the password alone, on one line.";
    // An empty input usually comes from a command that has failed to fetch the secret.
    if password.is_empty() {
        return Err(invalid("the new password is empty").with_workaround(advice));
    }
    if password.contains(['\r', '\n']) {
        return Err(invalid("the new password has several lines").with_workaround(advice));
    }
    Ok(password)
}

fn invalid(message: &str) -> Error {
    Code::PasswordChangeInvalid.error(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_one_line_with_its_spaces() {
        for text in [" a b ", " a b \n", "\u{feff} a b \r\n", " a b \n\n"] {
            assert_eq!(parse_password(text).unwrap(), " a b ");
        }
        for text in ["", "\r\n", "user\nsecret\n"] {
            assert!(parse_password(text).unwrap_err().is(Code::PasswordChangeInvalid));
        }
    }
}
