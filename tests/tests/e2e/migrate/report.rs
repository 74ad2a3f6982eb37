//! The report that a migration without a cluster leaves behind.

use anyhow::{Result, ensure};

use super::user::{Run, SECRET, User};

/// Returns the report whose path follows `label` in the output of `run`.
fn saved_report(run: &Run, label: &str) -> Result<String> {
    let text = std::fs::read_to_string(run.after(label)?.trim())?;
    ensure!(!text.contains(SECRET), "{text}");
    Ok(text)
}

fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_run_saves_a_report_and_replaces_no_file() -> Result<()> {
    let user = User::new().await?;
    user.source.run(&["CREATE TABLE shop.log (n INT)"]).await?;
    let file = user.path("ticket.md");
    let mut run = user.migrate(&["--dry-run", "--report", &file])?;
    run.expect(0, &[]).await?;
    let of_dry_run = std::fs::read_to_string(&file)?;
    assert_has(&of_dry_run, &["The pre-check", "**Warning", "log"]);

    let mut run = user.migrate(&["--once", "--report", &file])?;
    run.expect(0, &["Done", "ticket-2.md"]).await?;
    assert_has(&saved_report(&run, "Report    ")?, &["| shop.orders | verified | 3 |"]);
    assert_eq!(std::fs::read_to_string(&file)?, of_dry_run);

    let later = ["Warning (table_keys)", "| shop.orders | verified | 3 |"];
    user.beside(&run, "report shop --file - --format markdown")?.expect(0, &later).await?;

    user.migrate(&["--once", "--report", &user.path("missing/ticket.md")])?
        .expect(0, &["Done", "was not saved"])
        .await?;

    // The task is removed by another dmctl, before `migrate` asks for its report.
    let mut run = user.migrate(&["--objects", "all"])?;
    run.wait_for(&["ready to switch"]).await?;
    user.beside(&run, "cutover shop --yes --reverse --admin root")?.expect(0, &[]).await?;
    user.beside(&run, "cutover shop --finish --yes")?.expect(0, &[]).await?;
    run.expect(0, &["finished", &user.path("shop-report-")]).await?;
    let parts = ["is finished", "Pause of writes", "<h2>Clean-up", "<td>shop.orders</td><td>verified</td>"];
    assert_has(&saved_report(&run, "Report    ")?, &parts);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn finish_saves_the_report_after_migrate_has_exited() -> Result<()> {
    let user = User::new().await?;
    let mut run =
        user.migrate(&["--objects", "all", "--cutover", "--yes", "--admin", "root", "--no-report"])?;
    run.expect(0, &["has switched"]).await?;
    let names = Vec::from_iter(std::fs::read_dir(user.home.path())?.flatten().map(|entry| entry.file_name()));
    assert!(!format!("{names:?}").contains("shop-report-"), "{names:?}");

    let mut finish = user.beside(&run, "cutover shop --finish")?;
    finish.expect(0, &["finished"]).await?;
    let parts = ["is finished", "Pause of writes", "<h2>Clean-up", "<td>shop.orders</td><td>verified</td>"];
    assert_has(&saved_report(&finish, "Saved the report to ")?, &parts);
    Ok(())
}
