//! The question before a switch: what is on the screen with it, and what happens if another client switches first.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{DatabaseOptions, Server};

use super::tmux::{Terminal, find_line, unwrap_lines};
use crate::migrate::user::{Run, User, run_as, url};

const QUESTION: &str = "Switch to the target now? [y/N]";
const SWITCH: &str = "--reverse --admin root";

/// `dmctl migrate --cutover` on a terminal of 80 by 24.
struct Session {
    user: User,
    terminal: Terminal,
}

impl Session {
    async fn new(servers: [Server; 2]) -> Result<Self> {
        let user = User::privileged(servers, DatabaseOptions::default()).await?;
        user.source.run(&["CREATE USER app IDENTIFIED BY 'app'", "GRANT ALL ON shop.* TO app"]).await?;
        Ok(Self { user, terminal: Terminal::open("", 80, 24).await? })
    }

    async fn migrate(&self, flags: &str) -> Result<()> {
        let urls = format!("{} {}", url(&self.user.source, "shop"), url(&self.user.target, ""));
        let variables = format!("HOME={} DM_DATA_DIR={}", self.user.path(""), self.user.path("data"));
        let command = format!("{variables} dmctl migrate {urls} --objects all --cutover {SWITCH} {flags}");
        self.terminal.start_command(&command).await
    }

    /// Starts a command as another client.
    fn beside(&self, command: &str) -> Result<Run> {
        let data_dir = format!("DM_DATA_DIR={}", self.user.path("data"));
        self.user.dmctl(&[&data_dir], &Vec::from_iter(command.split(' ')))
    }

    /// Waits until the terminal shows the question for the `nth` time.
    async fn wait_for_question(&self, nth: usize) -> Result<String> {
        let is_asked = |screen: &str| screen.matches(QUESTION).count() == nth && screen.ends_with(QUESTION);
        self.terminal.wait_for_screen("the question", is_asked).await
    }

    /// Checks that the command still replicates to the source, and that it ends with the cutover.
    async fn assert_way_back_and_finish(&self) -> Result<()> {
        self.terminal.wait_for_line(&["Way back"]).await?;
        run_as(&self.user.target, "app", "INSERT INTO shop.orders VALUES (9, 'after')").await?;
        self.user.wait_until_equal(&["shop"]).await?;

        self.beside("cutover shop --finish --yes")?.expect(0, &["finished"]).await?;
        let (text, code) = self.terminal.wait_for_exit().await?;
        ensure!(code == 0, "{text}");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_screen_at_the_question_has_every_warning_and_the_scrollback_everything() -> Result<()> {
    let session = Session::new([Server::MariaDb, Server::MySql80]).await?;
    let source = &session.user.source;
    for n in 10..40 {
        let table = format!("CREATE TABLE shop.keyless_{n} (`system` INT)");
        let account = format!("GRANT INSERT ON shop.* TO writer_{n} IDENTIFIED BY 'app'");
        source.run(&[&table, &account]).await?;
    }

    session.migrate("").await?;
    let output = session.wait_for_question(1).await?;
    let visible = unwrap_lines(&session.terminal.visible_lines().await?);

    let checklist = session.beside(&format!("cutover shop {SWITCH} --dry-run"))?.expect(0, &[]).await?;
    let checklist: serde_json::Value = serde_json::from_str(&checklist)?;
    let checks = checklist["checks"].as_array().context("no checks")?;
    let warnings = Vec::from_iter(checks.iter().filter(|check| check["state"] == "warning"));
    ensure!(warnings.len() >= 4, "too few warnings to fill the screen: {warnings:?}");
    for warning in warnings {
        let message = warning["message"].as_str().context("no message")?;
        let start = Vec::from_iter(message.split(' ').take(4)).join(" ");
        ensure!(visible.contains(&start), "{message:?} is not on the screen:\n{visible}");
        let advice = unwrap_lines(warning["advice"].as_str().unwrap_or_default());
        let advice_start = Vec::from_iter(advice.split(' ').take(4)).join(" ");
        ensure!(unwrap_lines(&output).contains(&advice_start), "{advice:?} is not printed");
    }
    for part in ["Verification:", "The switch locks", "the target is replicated to the source"] {
        ensure!(visible.contains(part), "{part:?} is not on the screen:\n{visible}");
    }

    ensure!(unwrap_lines(&output).contains("and 27 more (see --verbose)"), "{output}");
    for n in 10..40 {
        find_line(&output, &[&format!("  writer_{n}@%")])?;
        find_line(&output, &["ACCOUNT UNLOCK;", &format!("`writer_{n}`")])?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_by_another_client_withdraws_the_question_and_keeps_the_way_back() -> Result<()> {
    let session = Session::new([Server::MariaDb; 2]).await?;
    session.migrate("").await?;
    session.wait_for_question(1).await?;

    // No pause is this short, so the first switch is undone. The half-typed answer must not apply to the next question.
    session.terminal.press("y").await?;
    session.beside(&format!("cutover shop {SWITCH} --yes --timeout 1ms"))?.expect(1, &["undone"]).await?;
    find_line(&session.wait_for_question(2).await?, &["Another client"])?;
    session.terminal.press("Enter").await?;
    let (text, code) = session.terminal.wait_for_exit().await?;
    ensure!(code == 2 && text.contains("was not confirmed"), "{text}");

    session.migrate("").await?;
    session.wait_for_question(1).await?;
    session.beside(&format!("cutover shop {SWITCH} --yes"))?.expect(0, &[]).await?;
    session.terminal.wait_for_line(&["has switched"]).await?;
    session.terminal.tmux(&["send-keys", "n", "Enter"]).await?;
    session.assert_way_back_and_finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_back_withdraws_the_question_before_the_finish() -> Result<()> {
    let session = Session::new([Server::MariaDb; 2]).await?;
    session.migrate("--yes").await?;
    session.terminal.wait_for_line(&["Way back"]).await?;

    let finishing = Terminal::open("", 80, 24).await?;
    let data_dir = session.user.path("data");
    finishing.start_command(&format!("dmctl --data-dir {data_dir} cutover shop --finish")).await?;
    finishing.wait_for_line(&["Finish the cutover? [y/N]"]).await?;
    session.beside("cutover shop --back --yes")?.expect(0, &[]).await?;

    let (text, code) = finishing.wait_for_exit().await?;
    ensure!(code == 1 && unwrap_lines(&text).contains("another client has changed the cutover"), "{text}");
    run_as(&session.user.source, "app", "INSERT INTO shop.orders VALUES (9, 'after')").await?;
    session.user.wait_until_equal(&["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_by_another_client_during_the_verification_keeps_the_way_back() -> Result<()> {
    let session = Session::new([Server::MariaDb; 2]).await?;
    let table = "CREATE TABLE shop.t (id INT PRIMARY KEY) SELECT seq AS id FROM shop.seq_1_to_50000";
    session.user.source.run(&[table]).await?;
    let data_dir = session.user.path("data");
    session.user.migrate(&["--objects", "all", "--once", "--data-dir", &data_dir])?.expect(0, &[]).await?;

    // At this rate, the verification would take a day.
    session.migrate("--max-rows-per-second 1").await?;
    session.terminal.wait_for_line(&["Verifying"]).await?;
    session.beside(&format!("cutover shop {SWITCH} --yes"))?.expect(0, &[]).await?;
    session.assert_way_back_and_finish().await
}
