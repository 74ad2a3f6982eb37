//! Drives an interactive shell in tmux.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{ChildProcess, Program, Scratch, wait_until_value};

pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The text that the shell prints before the exit code of each command.
const EXIT_MARKER: &str = "ended with ";

/// A private tmux server with one window. Dropping it stops the server.
pub(crate) struct Terminal {
    _server: ChildProcess,
    scratch: Scratch,
}

impl Terminal {
    /// Starts a shell of the given size in which `dmctl` connects to `masters`.
    pub(crate) async fn open(masters: &str, columns: usize, rows: usize) -> Result<Self> {
        let scratch = Scratch::new("terminal")?;
        let server =
            Program::new("tmux").args(["-D", "-f", "/dev/null", "-S"]).arg(scratch.path().join("socket"));
        let server = server.env("LC_ALL", "C.UTF-8").output_to(scratch.path().join("output"));
        let terminal = Self { _server: server.start().context("tmux is not installed")?, scratch };
        let path = format!("PATH={}:/usr/bin:/bin", dm_tests::bin_dir()?.display());
        let (masters, columns, rows) =
            (format!("DM_MASTER_ADDR={masters}"), columns.to_string(), rows.to_string());
        // `dmctl migrate` saves its report in the current directory.
        let directory = terminal.scratch.path().to_string_lossy().into_owned();
        let session = [
            "new-session",
            "-d",
            "-c",
            &directory,
            "-x",
            &columns,
            "-y",
            &rows,
            "env",
            "-i",
            &path,
            &masters,
        ];
        let shell = ["TERM=screen", "LANG=C.UTF-8", "PS1=> ", "HISTFILE=", "bash", "--norc", "--noprofile"];
        let words = [&session[..], &shell].concat();
        wait_until_value(WAIT_TIMEOUT, "tmux", || async { terminal.tmux(&words).await.map(Some) }).await?;
        terminal.wait_for_screen("the prompt", |screen| screen.starts_with('>')).await?;
        Ok(terminal)
    }

    /// Runs a tmux command on this server and returns its output.
    pub(crate) async fn tmux(&self, words: &[&str]) -> Result<String> {
        let mut command = tokio::process::Command::new("tmux");
        command.args(["-N", "-u", "-S"]).arg(self.scratch.path().join("socket")).args(words);
        let output = command.kill_on_drop(true).output().await?;
        ensure!(output.status.success(), "tmux {words:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Returns the value of a tmux format string, such as `#{alternate_on}`.
    pub(crate) async fn query_format(&self, format: &str) -> Result<String> {
        Ok(self.tmux(&["display-message", "-p", format]).await?.trim().to_owned())
    }

    /// Resizes the window and waits until the terminal device reports the new size.
    pub(crate) async fn resize(&self, columns: usize, rows: usize) -> Result<()> {
        self.tmux(&["resize-window", "-x", &columns.to_string(), "-y", &rows.to_string()]).await?;
        // tmux resizes the terminal device asynchronously.
        let (device, size) = (self.query_format("#{pane_tty}").await?, format!("{rows} {columns}\n"));
        wait_until_value(WAIT_TIMEOUT, "the new size", || async {
            let output = tokio::process::Command::new("stty").args(["-F", &device, "size"]).output().await?;
            Ok((output.stdout == size.as_bytes()).then_some(()))
        })
        .await
    }

    pub(crate) async fn press(&self, key: &str) -> Result<()> {
        self.tmux(&["send-keys", key]).await.map(drop)
    }

    /// Returns the output since the last command started, with wrapped lines joined.
    pub(crate) async fn screen(&self) -> Result<String> {
        Ok(self.tmux(&["capture-pane", "-p", "-J", "-S", "-"]).await?.trim_end().to_owned())
    }

    /// Returns only the lines that the user sees without scrolling.
    pub(crate) async fn visible_lines(&self) -> Result<String> {
        self.tmux(&["capture-pane", "-p"]).await
    }

    /// Returns the output since the last command started, including its colour sequences.
    pub(crate) async fn screen_with_colours(&self) -> Result<String> {
        self.tmux(&["capture-pane", "-p", "-e", "-J", "-S", "-"]).await
    }

    /// Waits until the screen satisfies `condition`, and returns its text.
    pub(crate) async fn wait_for_screen(
        &self,
        description: &str,
        condition: impl Fn(&str) -> bool,
    ) -> Result<String> {
        let screen = wait_until_value(WAIT_TIMEOUT, description, || async {
            let screen = self.screen().await?;
            ensure!(condition(&screen), "the screen is:\n{screen}");
            Ok(Some(screen))
        });
        let screen = screen.await?;
        println!("--- {description}\n{screen}");
        Ok(screen)
    }

    /// Waits for a line that contains all `words`, and returns the text of the screen.
    pub(crate) async fn wait_for_line(&self, words: &[&str]) -> Result<String> {
        self.wait_for_screen(&format!("a line with {words:?}"), |screen| find_line(screen, words).is_ok())
            .await
    }

    /// Clears the screen and starts `command` without waiting for it.
    pub(crate) async fn start_command(&self, command: &str) -> Result<()> {
        self.tmux(&["send-keys", "-R", ";", "clear-history"]).await?;
        let typed = format!(r"printf '\033[H\033[2J\033[3J'; {command}; echo {EXIT_MARKER}$?");
        self.tmux(&["send-keys", "-l", &typed, ";", "send-keys", "Enter"]).await.map(drop)
    }

    /// Waits for the running command to exit, and returns its output and exit code.
    pub(crate) async fn wait_for_exit(&self) -> Result<(String, u8)> {
        let parts = |screen: &str| {
            let (text, rest) = screen.rsplit_once(EXIT_MARKER)?;
            Some((text.trim_end().to_owned(), rest.split_once("\n>")?.0.trim().parse().ok()?))
        };
        parts(&self.wait_for_screen("the command to exit", |screen| parts(screen).is_some()).await?)
            .context("no exit code on the screen")
    }

    /// Runs `command` and returns its output. Fails unless the exit code is 0.
    pub(crate) async fn run(&self, command: &str) -> Result<String> {
        self.start_command(command).await?;
        let (text, code) = self.wait_for_exit().await?;
        ensure!(code == 0, "`{command}` exited with {code}:\n{text}");
        Ok(text)
    }

    /// Repeats `command` until it prints a line that contains all `words`, and returns that output.
    pub(crate) async fn run_until(&self, command: &str, words: &[&str]) -> Result<String> {
        wait_until_value(WAIT_TIMEOUT, command, || async {
            let text = self.run(command).await?;
            find_line(&text, words)?;
            Ok(Some(text))
        })
        .await
    }
}

/// Returns the first line of `text` that contains all `words`.
pub(crate) fn find_line<'a>(text: &'a str, words: &[&str]) -> Result<&'a str> {
    let found = text.lines().find(|line| words.iter().all(|word| line.contains(word)));
    found.with_context(|| format!("no line with {words:?} in:\n{text}"))
}

/// Returns the width of `text` in terminal cells. The only wide characters in these tests are Chinese.
pub(crate) fn display_width(text: &str) -> usize {
    text.trim_end().chars().map(|c| if ('\u{4e00}'..='\u{9fff}').contains(&c) { 2 } else { 1 }).sum()
}

/// Fails if a line is wider than `columns`. Commands and SQL are exempt, because they stay intact to be copied.
pub(crate) fn require_width(text: &str, columns: usize) -> Result<()> {
    let is_command = |line: &str| line.contains("$ dm") || line.contains(": dmctl ") || line.ends_with(';');
    let wide = text.lines().find(|line| display_width(line) > columns && !is_command(line));
    ensure!(wide.is_none(), "{wide:?} is wider than {columns} columns in:\n{text}");
    Ok(())
}

/// Joins wrapped text into one line.
pub(crate) fn unwrap_lines(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
