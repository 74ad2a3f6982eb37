//! `dmctl change-password`, and `dmctl migrate` with other passwords than its earlier run.

mod cutovers;
mod migrate;
mod tasks;

use anyhow::{Result, ensure};
use dm_tests::{Cluster, Database, DmctlOutput};

use crate::cutover::commands::strings;

/// Every new password contains this text, so that a search for it finds any leak.
const SECRET: &str = "r0tated";

/// Returns a password that YAML would misread without quotes.
fn new_password(number: usize) -> String {
    format!("*{SECRET}: \"{number}\" #é ")
}

async fn set_password(server: &Database, user: &str, password: &str) -> Result<()> {
    server.run(&["SET NAMES utf8mb4", &format!("ALTER USER {user} IDENTIFIED BY '{password}'")]).await
}

/// Runs the command with `password` in a file, as a Windows editor saves it.
async fn try_change(cluster: &Cluster, flags: &[&str], password: &str) -> Result<DmctlOutput> {
    let file = cluster.write("password.txt", &format!("\u{feff}{password}\r\n"))?.display().to_string();
    let output = cluster.dmctl(&[&["change-password", "--password-file", &file], flags].concat()).await?;
    ensure!(!format!("{output:?}").contains(SECRET), "{output:?}");
    Ok(output)
}

/// Runs the command, and returns the objects that it has changed.
async fn change(cluster: &Cluster, flags: &[&str], password: &str) -> Result<String> {
    let response = try_change(cluster, flags, password).await?.success()?;
    Ok(strings(&response["changed"]).join(", "))
}

fn assert_refused(output: &DmctlOutput, code: u32) -> Result<()> {
    ensure!(output.code == 1 && output.stderr.contains(&format!("code={code}")), "{output:?}");
    Ok(())
}
