//! Parses a file of cases, so that a mistake in it is reported before any server starts.

use anyhow::{Context as _, Result, bail, ensure};
use dm_tests::{DatabaseOptions, ServerSpec};

/// Separates a command or a query from its expected result.
const ARROW: &str = " => ";

#[derive(Debug)]
pub(super) struct CaseFile {
    pub source: ServerSpec,
    pub target: ServerSpec,
    pub cases: Vec<Case>,
}

#[derive(Debug)]
pub(super) struct Case {
    pub title: String,
    pub lines: Vec<StepLine>,
}

#[derive(Debug)]
pub(super) struct StepLine {
    pub number: usize,
    pub text: String,
    pub step: Step,
}

/// One line of a case. `tests/README.md` describes each.
#[derive(Debug)]
pub(super) enum Step {
    OnSource(String),
    OnTarget(String),
    TaskFile(String),
    Instance(String),
    TaskName(String),
    TaskMode(String),
    TaskDatabases(Vec<String>),
    ResetTaskFile,
    FastPasses,
    NextPass,
    Fault(String),
    Start,
    Kill,
    Dmctl { arguments: Vec<String>, exit_code: i32, expected_text: Option<String> },
    Status(String),
    Follow(String),
    TargetRows { query: String, expected_rows: Vec<String> },
    Compare,
}

impl CaseFile {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !is_comment(line));

        let (number, first_line) = lines.next().context("the file is empty")?;
        let mut file = Self::with_servers(first_line).with_context(|| format!("line {number}"))?;
        for (number, line) in lines {
            file.add_line(number, line).with_context(|| format!("line {number}"))?;
        }

        ensure!(!file.cases.is_empty(), "the file has no case");
        for case in &file.cases {
            let ends_with_check = case.lines.last().is_some_and(|line| line.step.is_check());
            ensure!(ends_with_check, "case `{}` does not end with a check", case.title);
        }
        Ok(file)
    }

    fn with_servers(line: &str) -> Result<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let ["servers", source, target] = words[..] else {
            bail!("the line `servers SOURCE TARGET` must come first");
        };
        Ok(Self {
            source: (source.parse()?, DatabaseOptions::default()),
            target: (target.parse()?, DatabaseOptions::default()),
            cases: Vec::new(),
        })
    }

    fn add_line(&mut self, number: usize, line: &str) -> Result<()> {
        if let Some(title) = line.strip_prefix("## ") {
            self.cases.push(Case { title: title.to_owned(), lines: Vec::new() });
        } else if let Some(case) = self.cases.last_mut() {
            case.lines.push(StepLine { number, text: line.to_owned(), step: Step::parse(line)? });
        } else if let Some(option) = line.strip_prefix("source-option ") {
            self.source.1.extra.push(option.to_owned());
        } else if let Some(option) = line.strip_prefix("target-option ") {
            self.target.1.extra.push(option.to_owned());
        } else {
            bail!("a step must follow a title, which begins with `## `");
        }
        Ok(())
    }
}

fn is_comment(line: &str) -> bool {
    line.is_empty() || line.starts_with("--")
}

impl Step {
    fn parse(line: &str) -> Result<Self> {
        Ok(match line.split_once(' ') {
            None if line == "start" => Self::Start,
            None if line == "kill" => Self::Kill,
            None if line == "compare" => Self::Compare,
            None if line == "reset-task-file" => Self::ResetTaskFile,
            None if line == "fast-passes" => Self::FastPasses,
            None if line == "next-pass" => Self::NextPass,
            Some(("task-name", name)) => Self::TaskName(name.to_owned()),
            Some(("task-mode", mode)) => Self::TaskMode(mode.to_owned()),
            Some(("task-databases", names)) => {
                Self::TaskDatabases(names.split(' ').map(str::to_owned).collect())
            }
            Some(("fault", name)) => Self::Fault(name.to_owned()),
            Some(("on-source", sql)) => Self::OnSource(sql.to_owned()),
            Some(("on-target", sql)) => Self::OnTarget(sql.to_owned()),
            Some(("task-file", setting)) => Self::TaskFile(setting.to_owned()),
            Some(("instance", setting)) => Self::Instance(setting.to_owned()),
            Some(("status", text)) => Self::Status(text.to_owned()),
            Some(("follow", verb)) => Self::Follow(verb.to_owned()),
            Some(("dmctl", command)) => Self::parse_dmctl(command, 0)?,
            Some(("exit", rest)) => {
                let (code, command) = rest.split_once(" dmctl ").context("expected `exit CODE dmctl ...`")?;
                Self::parse_dmctl(command, code.parse().context("the exit code is not a number")?)?
            }
            Some(("target-rows", rest)) => {
                let (query, rows) = rest.split_once(ARROW).context("the step needs ` => ` and its rows")?;
                let mut expected_rows: Vec<String> =
                    if rows == "none" { Vec::new() } else { rows.split(" | ").map(str::to_owned).collect() };
                expected_rows.sort();
                Self::TargetRows { query: query.to_owned(), expected_rows }
            }
            _ => bail!("unknown step, or wrong arguments: {line}"),
        })
    }

    fn parse_dmctl(text: &str, exit_code: i32) -> Result<Self> {
        let (command, expected_text) = match text.split_once(ARROW) {
            Some((command, expected_text)) => (command, Some(expected_text.to_owned())),
            None => (text, None),
        };
        let arguments = shlex::split(command).context("the command has invalid quoting")?;
        Ok(Self::Dmctl { arguments, exit_code, expected_text })
    }

    fn is_check(&self) -> bool {
        matches!(self, Self::Dmctl { .. } | Self::Status(_) | Self::TargetRows { .. } | Self::Compare)
    }
}
