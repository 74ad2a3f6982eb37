//! `migrate`: its prompts, its progress bar and Ctrl-C.

use anyhow::{Result, ensure};
use dm_tests::{Database, DatabaseOptions, Scratch, Server};

use super::tmux::{Terminal, find_line};

#[tokio::test]
async fn terminal_migrate_asks_shows_progress_and_stops_on_ctrl_c() -> Result<()> {
    let server =
        Database::start(Server::MariaDb, DatabaseOptions::default().line("binlog-format=MIXED")).await?;
    let table = "CREATE TABLE shop.t (id INT PRIMARY KEY) SELECT seq AS id FROM shop.seq_1_to_100000";
    server.run(&["CREATE DATABASE shop", table, "ANALYZE TABLE shop.t"]).await?;
    let (terminal, home) = (Terminal::open("", 80, 50).await?, Scratch::new("home")?);
    let url = format!("mysql://root@127.0.0.1:{}", server.port());
    let start = async |flags: &str| {
        terminal
            .start_command(&format!(
                "HOME={} dmctl migrate {url}/shop {url}/copy {flags}",
                home.path().display()
            ))
            .await?;
        for side in ["source", "target"] {
            terminal.wait_for_line(&["Password of root", side]).await?;
            terminal.tmux(&["send-keys", server.password(), "Enter"]).await?;
        }
        terminal.wait_for_line(&["Copy the databases once", "[y/N]"]).await?;
        terminal.tmux(&["send-keys", "y", "Enter"]).await
    };

    // Unlike bash's own prompt, the inner shell does not repair the terminal after the signal.
    let interrupted = format!("dmctl migrate {url}/shop {url}/copy; test $? = 2 && test $mode = $(stty -g)");
    terminal.start_command(&format!("sh -c 'trap : INT; mode=$(stty -g); {interrupted}'")).await?;
    terminal.wait_for_line(&["Password of root", "source"]).await?;
    terminal.press("C-c").await?;
    ensure!(terminal.wait_for_exit().await?.1 == 0, "the terminal was not restored");

    start("--max-rows-per-second 500").await?;
    terminal.wait_for_line(&["░", " % Copying", "rows/s", "left"]).await?;
    terminal.press("C-c").await?;
    let (text, code) = terminal.wait_for_exit().await?;
    ensure!(code == 2 && text.contains("run the same command again"), "{code}: {text}");

    start("").await?;
    let (text, code) = terminal.wait_for_exit().await?;
    find_line(&text, &["Verified", "100,000 rows", "all equal"])?;
    ensure!(code == 0 && !text.contains('░'), "{code}: {text}");
    for line in
        text.lines().filter(|line| !line.contains("export DM_DATA_DIR") && !line.starts_with("Report "))
    {
        ensure!(line.chars().count() <= 80 && !line.contains(server.password()), "{line}");
    }
    Ok(())
}
