//! A user who types the commands of a guide in their order, and compares their output with the guide's.

use std::{collections::VecDeque, path::Path};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Database, bin_dir};
use regex::{Captures, Regex};

use super::shown_output::assert_shown;
use crate::{
    migrate::user::{PASSWORD, Run, User, run_in_client},
    monitoring::{
        commands::{code_blocks, shell_lines},
        read_repo_file,
    },
    terminal::tmux::Terminal,
};

/// The guides show their output at this width.
const TERMINAL_COLUMNS: usize = 110;

pub(crate) struct Reader<'a> {
    user: &'a User,
    /// The lines that have set the shell's variables so far.
    variables: Vec<String>,
    remaining: VecDeque<String>,
    last_command: String,
    /// The `text` blocks that have not been compared with a command's output.
    outputs: VecDeque<String>,
    /// The `sql` blocks that have not been run.
    scripts: VecDeque<String>,
}

impl<'a> Reader<'a> {
    /// Reads a guide, puts in the test's account and the ports of `hosts`, and saves the files that the guide shows.
    pub(crate) fn open(guide: &str, user: &'a User, hosts: &[(&str, u16)]) -> Result<Self> {
        let text = read_repo_file(&format!("docs/guides/{guide}.md"));
        let mut text = Regex::new(r"\b(dm|admin)@")?.replace_all(&text, "mover@").into_owned();
        text = text.replace("'dm'@", "'mover'@");
        text =
            text.replace(r#"user: dm, password: "...""#, &format!(r#"user: mover, password: "{PASSWORD}""#));
        for (host, port) in
            hosts.iter().chain(&[("old-host", user.source.port()), ("new-host", user.target.port())])
        {
            let address = Regex::new(&format!(r"{host}(?:(, port: )\d+)?"))?;
            let local =
                |found: &Captures| format!("127.0.0.1{}{port}", found.get(1).map_or(":", |key| key.as_str()));
            text = address.replace_all(&text, local).into_owned();
        }
        for file in Regex::new(r"```yaml\n# (\S+)\n([^`]+)```")?.captures_iter(&text) {
            std::fs::write(user.path(&file[1]), &file[2])?;
        }
        let without_comment =
            |line: &str| line.split_once(" # ").map_or(line, |(command, _)| command).to_owned();
        let with_joined_lines = text.replace("\\\n", "");
        let remaining = shell_lines(&with_joined_lines).into_iter().map(without_comment).collect();
        let blocks = |language| code_blocks(&text, language).map(str::to_owned).collect();
        let mut reader = Self {
            user,
            variables: Vec::new(),
            remaining,
            last_command: String::new(),
            outputs: blocks("text"),
            scripts: blocks("sql"),
        };
        reader.export("PATH", &format!("{}:/usr/bin:/bin", bin_dir()?.display()));
        reader.export("MYSQL_PWD", PASSWORD);
        Ok(reader)
    }

    /// Sets a variable that the guide takes for granted.
    pub(crate) fn export(&mut self, name: &str, value: &str) {
        self.variables.push(format!("export {name}='{value}'"));
    }

    /// Starts the next `dmctl` command.
    pub(crate) fn run_next(&mut self) -> Result<Run> {
        self.advance()?;
        self.repeat()
    }

    /// Starts the next command with `--yes`, in place of the answer that a user would type.
    pub(crate) fn confirm_next(&mut self) -> Result<Run> {
        self.advance()?;
        self.last_command += " --yes";
        self.repeat()
    }

    /// Runs the next command on a terminal, answers its question with `y`, and returns the screen.
    pub(crate) async fn run_next_on_terminal(&mut self, expected_code: u8) -> Result<String> {
        self.advance()?;
        let file = self.user.path("command.sh");
        std::fs::write(&file, self.script())?;
        let terminal = Terminal::open("", TERMINAL_COLUMNS, 50).await?;
        terminal.start_command(&format!("HOME={} bash -eu {file}", self.user.path(""))).await?;
        let is_question = |screen: &str| screen.ends_with("[y/N]");
        let is_waiting = |screen: &str| is_question(screen) || screen.ends_with("\n>");
        if is_question(&terminal.wait_for_screen("a question or the exit", is_waiting).await?) {
            terminal.tmux(&["send-keys", "y", "Enter"]).await?;
        }
        let (screen, code) = terminal.wait_for_exit().await?;
        ensure!(code == expected_code, "`{}` exited with {code}:\n{screen}", self.last_command);
        Ok(screen)
    }

    /// Starts the last command again.
    pub(crate) fn repeat(&self) -> Result<Run> {
        self.user.start_program(&[], Path::new("bash"), &["-euc", &self.script()])
    }

    /// Fails unless `output` has the lines of the guide's next `text` block.
    pub(crate) fn assert_shown(&mut self, output: &str) -> Result<()> {
        assert_shown(&self.outputs.pop_front().context("the guide shows no further output")?, output)
    }

    /// Runs the guide's next `sql` block as an administrator of `server`.
    pub(crate) async fn run_next_sql(&mut self, server: &Database) -> Result<()> {
        let script = self.scripts.pop_front().context("the guide has no further SQL")?;
        run_in_client(server, &[], script.as_bytes()).await.map(drop)
    }

    /// Fails if the guide has a block that the test has not used.
    pub(crate) fn finish(self) -> Result<()> {
        let untested = Vec::from_iter(self.remaining.iter().chain(&self.outputs).chain(&self.scripts));
        ensure!(untested.is_empty(), "untested: {untested:#?}");
        Ok(())
    }

    /// Returns a script that runs the last command.
    fn script(&self) -> String {
        println!("$ {}", self.last_command);
        format!("cd\n{}\nexec {}", self.variables.join("\n"), self.last_command)
    }

    fn advance(&mut self) -> Result<()> {
        loop {
            let line = self.remaining.pop_front().context("the guide has no further command")?;
            if line.starts_with("dmctl ") {
                self.last_command = line;
                return Ok(());
            }
            self.variables.push(line);
        }
    }
}
