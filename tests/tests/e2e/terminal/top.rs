//! `dmctl top`.

use anyhow::{Context as _, Result, ensure};
use dm_tests::Fixture;

use super::{
    tasks::{break_shop, start_shop, start_slow_load},
    tmux::{Terminal, display_width, find_line},
};

const GREEN: &str = "\u{1b}[32m";

async fn check_terminal_is_restored(terminal: &Terminal) -> Result<()> {
    let modes = terminal.run("stty -g").await?;
    for exit_method in ["q", "C-c", "SIGTERM"] {
        terminal.start_command("echo before; dmctl top && stty -g").await?;
        terminal.wait_for_line(&["q quit"]).await?;
        ensure!(terminal.query_format("#{alternate_on} #{cursor_flag} #{wrap_flag}").await? == "1 0 0");
        match exit_method {
            "SIGTERM" => terminate_child_of(&terminal.query_format("#{pane_pid}").await?)?,
            key => terminal.press(key).await?,
        }
        let ended = terminal.wait_for_exit().await?;
        ensure!(ended == (format!("before\n{modes}"), 0), "{exit_method}: {ended:?}");
        ensure!(
            terminal.query_format("#{alternate_on} #{cursor_flag} #{wrap_flag}").await? == "0 1 1",
            "{exit_method}"
        );
    }
    // In the interactive mode, `top` must not consume the next input line.
    terminal.start_command("dmctl").await?;
    terminal.wait_for_line(&["»"]).await?;
    terminal.tmux(&["send-keys", "top", "Enter"]).await?;
    terminal.wait_for_line(&["q quit"]).await?;
    terminal.press("q").await?;
    terminal.wait_for_screen("the prompt", |screen| screen.matches('»').count() == 2).await?;
    terminal.tmux(&["send-keys", "exit", "Enter"]).await?;
    terminal.wait_for_exit().await.map(drop)
}

/// Sends SIGTERM to the dmctl process whose parent has the process ID `shell`.
fn terminate_child_of(shell: &str) -> Result<()> {
    let stats = std::fs::read_dir("/proc")?
        .flatten()
        .filter_map(|entry| std::fs::read_to_string(entry.path().join("stat")).ok());
    let mut children = stats.filter_map(|stat| {
        let (pid, rest) = stat.split_once(" (dmctl) ")?;
        rustix::process::Pid::from_raw(pid.parse().ok()?).filter(|_| rest.split(' ').nth(1) == Some(shell))
    });
    Ok(rustix::process::kill_process(children.next().context("dmctl runs")?, rustix::process::Signal::TERM)?)
}

async fn check_resize_and_scroll(terminal: &Terminal) -> Result<()> {
    terminal.resize(50, 16).await?;
    let screen = terminal.wait_for_line(&["lines 1-13 of"]).await?;
    ensure!(screen.lines().all(|line| display_width(line) <= 50) && !screen.contains("MASTER"), "{screen}");
    find_line(&screen, &["CRITICAL"])?;
    terminal.press("End").await?;
    terminal.wait_for_line(&["MOVED"]).await?;
    terminal.resize(110, 45).await?;
    terminal
        .wait_for_screen("all sections", |screen| {
            screen.contains("CRITICAL") && screen.contains("POSITION") && screen.contains("MOVED")
        })
        .await
        .map(drop)
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn top_shows_faults_live_and_restores_the_terminal() -> Result<()> {
        let mut fixture = Fixture::start(3, 2).await?;
        start_shop(&fixture).await?;
        start_slow_load(&fixture, "copy", 50_000).await?;
        let leader = fixture.cluster.leader().await?;
        // dmctl gets only the leader's address and must discover the other masters.
        let terminal = Terminal::open(&fixture.cluster.member(&leader)?.addr(), 110, 40).await?;
        check_terminal_is_restored(&terminal).await?;

        terminal.start_command("dmctl top").await?;
        terminal.wait_for_line(&["shop", "s1", "replicating", "0 s"]).await?;
        find_line(&terminal.wait_for_line(&["PROGRESS", "LEFT"]).await?, &["copy on s1", "█", "%"])?;
        terminal.wait_for_line(&["3/3 masters, 2/2 workers"]).await?;

        let worker = fixture.cluster.bound_worker("s1").await?.context("a worker")?;
        fixture.cluster.kill9(&worker)?;
        terminal.wait_for_line(&["s1", &worker, "worker lost"]).await?;
        terminal.wait_for_line(&["shop", "s1", "replicating"]).await?;
        break_shop(&fixture, "twice").await?;
        let screen = terminal.wait_for_line(&["CRITICAL", "task shop on source s1"]).await?;
        ensure!(
            screen.find("CRITICAL") < screen.find("WARNING") && screen.find("WARNING") < screen.find("TASK"),
            "{screen}"
        );

        find_line(&screen, &["Duplicate"])?;

        ensure!(terminal.screen_with_colours().await?.contains(GREEN), "healthy members must be green");

        fixture.cluster.kill9(&leader)?;
        terminal.wait_for_line(&["2/3 masters"]).await?;
        check_resize_and_scroll(&terminal).await?;

        // The remaining master has no quorum.
        let second = fixture.cluster.leader().await?;
        fixture.cluster.freeze(&second)?;
        let age = |screen: &str| {
            let header = find_line(screen, &["NO RESPONSE"]).ok()?.strip_suffix(" s ago")?;
            header.rsplit(' ').next()?.parse::<u64>().ok()
        };
        let first = age(&terminal.wait_for_screen("the age", |screen| age(screen).is_some()).await?);
        let screen = terminal.wait_for_screen("a greater age", |screen| age(screen) > first).await?;
        ensure!(
            screen.contains("TASK") && screen.contains("MASTER"),
            "the last data must remain visible:\n{screen}"
        );
        ensure!(!terminal.screen_with_colours().await?.contains(GREEN), "stale data must not be green");
        fixture.cluster.thaw(&second)?;
        terminal.wait_for_line(&["2/3 masters"]).await?;
        terminal.press("q").await?;
        ensure!(terminal.wait_for_exit().await?.1 == 0);

        let piped = fixture.cluster.dmctl(&["top"]).await?;
        ensure!(piped.code == 0 && !piped.stdout.contains('\u{1b}'), "{piped:?}");
        find_line(&piped.stdout, &["shop", "s1"]).map(drop)
    }
}
