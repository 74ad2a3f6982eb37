//! The flags of `change-password`.

use clap::Args;

/// `change-password`.
#[derive(Debug, Args)]
pub struct ChangePassword {
    /// Name of the task, or its file, to change the account on its target. For a source's account, use `--source`.
    #[arg(long, value_name = "TASK")]
    pub task: Option<String>,
    /// File with the new password, in plaintext or from `dmctl encrypt`; `-` reads a line from standard input.
    /// Default: a prompt, unless TLS files are given.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<String>,
    /// File with the new CA certificates that verify the database server
    #[arg(long, value_name = "FILE")]
    pub new_ssl_ca: Option<String>,
    /// File with the new client certificate for the database server
    #[arg(long, value_name = "FILE", requires = "new_ssl_key")]
    pub new_ssl_cert: Option<String>,
    /// File with the private key of that certificate
    #[arg(long, value_name = "FILE", requires = "new_ssl_cert")]
    pub new_ssl_key: Option<String>,
    /// Store the settings without trying a login, for example while the server is down
    #[arg(long)]
    pub skip_check: bool,
}
