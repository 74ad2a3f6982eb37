//! `dmctl migrate` with password commands.

use std::path::Path;

use anyhow::{Result, ensure};
use rustix::process::Signal;

use super::account::{Account, search_for_passwords};
use crate::migrate::user::{TIMEOUT, User, url};

#[tokio::test(flavor = "multi_thread")]
async fn a_private_cluster_asks_the_programs_in_every_run() -> Result<()> {
    let user = User::new().await?;
    let source = Account::new("source", "mover", &user.source, user.home.path()).await?;
    let target = Account::new("target", "mover", &user.target, user.home.path()).await?;
    let rotate_and_write = async |number| {
        for account in [&source, &target] {
            account.change_server(number).await?;
            account.change_file(number)?;
            account.disconnect().await?;
        }
        user.source.run(&["CALL shop.place()"]).await
    };

    let source_url = format!("mysql://mover@127.0.0.1:{}/shop", user.source.port());
    let target_url = format!("mysql://mover@127.0.0.1:{}", user.target.port());
    let migrate = |target_url: &str, program: &Path, flags: &[&str]| {
        let source_flag = format!("--source-password-command={}", source.program.display());
        let target_flag = format!("--target-password-command={}", program.display());
        user.dmctl(&[], &[&["migrate", &source_url, target_url, &source_flag, &target_flag], flags].concat())
    };
    migrate(&target_url, &target.file, &[])?.expect(2, &["does not name an executable file"]).await?;
    migrate(&url(&user.target, ""), &target.program, &[])?.expect(2, &["it has a password"]).await?;
    let failing = Path::new("/bin/false");
    migrate(&target_url, failing, &["--dry-run"])?
        .expect(2, &["/bin/false gave no password", "Run /bin/false by hand"])
        .await?;

    let mut run = migrate(&target_url, &target.program, &[])?;
    run.wait_for(&["Verified"]).await?;
    rotate_and_write(1).await?;
    user.wait_until_equal(&["shop"]).await?;
    // The exit code depends on whether dmctl has seen yet that the task has reconnected.
    run.process.signal(Signal::INT)?;
    run.process.wait_for_exit(TIMEOUT).await?;

    // A command that starts the stopped cluster has no flags for the programs.
    rotate_and_write(2).await?;
    user.beside(&run, "diff shop")?.expect(0, &[]).await?;

    rotate_and_write(3).await?;
    migrate(&target_url, &target.program, &["--once"])?.expect(0, &["Resumed"]).await?;
    user.assert_equal(&["shop"]).await?;

    // The stored files are encrypted, so the search would not find a password in them.
    let task = user.beside(&run, "config task shop")?.expect(0, &["credential: target-"]).await?;
    ensure!(!task.contains("password:"), "{task}");
    ensure!(search_for_passwords(Path::new(&run.after("export DM_DATA_DIR=")?), "target.sh")? > 0);
    Ok(())
}
