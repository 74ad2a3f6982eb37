//! A user who types the commands of a guide in their order.

use std::{collections::VecDeque, path::Path};

use anyhow::{Context as _, Result, ensure};
use dm_tests::bin_dir;
use regex::{Captures, Regex};

use crate::{
    migrate::user::{PASSWORD, Run, User},
    monitoring::{commands::shell_lines, read_repo_file},
};

pub struct Reader<'a> {
    user: &'a User,
    /// The lines that have set the shell's variables so far.
    variables: Vec<String>,
    remaining: VecDeque<String>,
    last_command: String,
}

impl<'a> Reader<'a> {
    /// Reads a guide, puts in the test's account and the ports of `hosts`, and saves the files that the guide shows.
    pub fn open(guide: &str, user: &'a User, hosts: &[(&str, u16)]) -> Result<Self> {
        let text = read_repo_file(&format!("docs/guides/{guide}.md"));
        let mut text = Regex::new(r"\b(dm|admin)@")?.replace_all(&text, "mover@").into_owned();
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
        let remaining = shell_lines(&text).into_iter().map(without_comment).collect();
        let mut reader = Self { user, variables: Vec::new(), remaining, last_command: String::new() };
        reader.export("PATH", &bin_dir()?.display().to_string());
        reader.export("MYSQL_PWD", PASSWORD);
        Ok(reader)
    }

    /// Sets a variable that the guide takes for granted.
    pub fn export(&mut self, name: &str, value: &str) {
        self.variables.push(format!("export {name}='{value}'"));
    }

    /// Starts the next `dmctl` command.
    pub fn run_next(&mut self) -> Result<Run> {
        self.advance()?;
        self.repeat()
    }

    /// Starts the next command with `--yes`, in place of the answer that a user would type.
    pub fn confirm_next(&mut self) -> Result<Run> {
        self.advance()?;
        self.last_command += " --yes";
        self.repeat()
    }

    /// Starts the last command again.
    pub fn repeat(&self) -> Result<Run> {
        println!("$ {}", self.last_command);
        let script = format!("cd\n{}\nexec {}", self.variables.join("\n"), self.last_command);
        self.user.start_program(&[], Path::new("bash"), &["-euc", &script])
    }

    /// Fails if the guide has a command that the test has not run.
    pub fn finish(self) -> Result<()> {
        ensure!(self.remaining.is_empty(), "untested commands: {:#?}", self.remaining);
        Ok(())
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
