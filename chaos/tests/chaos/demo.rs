//! Runs the `dm-chaos demo` command, and checks its output and the files that it leaves.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{ChildProcess, Program, Scratch, wait_until, wait_until_value};

use crate::fixture::dm_chaos;

/// The demo normally takes half a minute.
const DEMO_TIMEOUT: Duration = Duration::from_secs(8 * 60);
/// The timeout for a dmctl command, and for the demo's shutdown.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// A running demo with its own temporary directory. Dropping it kills the demo and its child processes.
struct Demo {
    process: ChildProcess,
    output: PathBuf,
    _scratch: Scratch,
    temp: PathBuf,
    /// The files that hold the first batch of the load.
    holds: PathBuf,
}

impl Demo {
    fn start(args: &[&str]) -> Result<Self> {
        let scratch = Scratch::new("demo")?;
        let (output, temp) = (scratch.path().join("output"), scratch.path().join("tmp"));
        std::fs::create_dir(&temp)?;
        let holds = scratch.path().join("holds");
        for worker in ["w1", "w2"] {
            std::fs::create_dir_all(holds.join(worker))?;
            std::fs::write(holds.join(worker).join("before_chunk"), "task")?;
        }
        let process = Program::new(dm_chaos())
            .args(["demo"])
            .args(args)
            .env("TMPDIR", &temp)
            .env("RAFT_DM_HOLD_DIR", &holds)
            .output_to(&output)
            .start()?;
        Ok(Self { process, output, _scratch: scratch, temp, holds })
    }

    fn printed(&self) -> Result<String> {
        Ok(String::from_utf8_lossy(&std::fs::read(&self.output)?).into_owned())
    }

    /// Adds the demo's output to an error.
    fn attach_output<T>(&self, outcome: Result<T>) -> Result<T> {
        outcome.with_context(|| self.printed().unwrap_or_else(|e| format!("no output: {e:#}")))
    }

    /// Waits until the output has a rate and an ETA for the whole load and for one table, and then lets the load end.
    async fn check_load_progress(&self) -> Result<()> {
        for subject in ["load ", "shop."] {
            let shows_progress = |line: &str| {
                let rate = number_before(line, " rows/s, ETA ");
                line.trim_start().starts_with(subject)
                    && line.ends_with(" s")
                    && rate.is_ok_and(|rate| rate > 0)
            };
            let is_shown = async || Ok(self.printed()?.lines().any(shows_progress));
            wait_until(DEMO_TIMEOUT, &format!("a rate and an ETA for {subject:?}"), is_shown).await?;
        }
        Ok(std::fs::remove_dir_all(&self.holds)?)
    }

    /// Checks that the output shows both failovers, the diff and the cutover in 80 columns.
    fn check_output(&self) -> Result<()> {
        let text = self.printed()?;
        let line = |words: &[&str]| {
            let found = text.lines().find(|line| words.iter().all(|w| line.contains(w)));
            found.with_context(|| format!("no line with {words:?}"))
        };
        let mut rest = text.as_str();
        for part in [
            "members  leader m",
            "Sync Running",
            " s behind",
            "killing the leader",
            "reached the target after",
            "is the new leader",
            "killing the worker",
            "reached the target after",
            "has taken over",
            "$ dmctl diff",
            "equal",
            "$ dmctl cutover",
            "The target is in charge",
            "Writes were paused",
        ] {
            rest = rest.split_once(part).with_context(|| format!("{part:?} is missing or out of order"))?.1;
        }
        ensure!(number_before(line(&["committed, 0 lost"])?, " transactions")? > 0, "nothing was written");
        // The length of a path depends on the machine.
        let is_path = |line: &str| line.starts_with("    /") || line.contains("PATH=");
        let wide = text.lines().find(|line| line.chars().count() > 80 && !is_path(line));
        ensure!(wide.is_none(), "a line is too wide: {wide:?}");
        Ok(())
    }

    /// Checks that the demo has left only its configuration files and logs, and has printed their directory.
    fn check_remaining_files(&self) -> Result<()> {
        let left: Vec<PathBuf> = entries(&self.temp)?;
        let [cluster] = left.as_slice() else { anyhow::bail!("the demo left {left:?}") };
        let text = self.printed()?;
        ensure!(
            text.contains(&format!("are kept in\n    {}", cluster.display())),
            "the output does not name {cluster:?}"
        );
        let source = std::fs::read_to_string(cluster.join("mysql-replica-01.yaml"))?;
        let task = std::fs::read_to_string(cluster.join("migration.yaml"))?;
        ensure!(source.contains("source-id") && task.contains("task-mode: \"all\""), "{source}{task}");
        ensure!(cluster.join("m1.log").is_file(), "no log");
        let data: Vec<PathBuf> = entries(cluster)?.into_iter().filter(|path| path.is_dir()).collect();
        ensure!(data.is_empty(), "data is left: {data:?}");
        Ok(())
    }
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    std::fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

/// Returns the integer directly before the first occurrence of `words` in `text`.
fn number_before(text: &str, words: &str) -> Result<u64> {
    let before = text.split_once(words).with_context(|| format!("no {words:?} in: {text}"))?.0;
    let digits = before.rsplit(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
    digits.parse().with_context(|| format!("no number before {words:?} in: {text}"))
}

#[tokio::test]
async fn demo_migrates_survives_kills_and_compares() -> Result<()> {
    let mut demo = Demo::start(&[])?;
    let outcome = async {
        demo.check_load_progress().await?;
        let status = demo.process.wait_for_exit(DEMO_TIMEOUT).await?;
        ensure!(status.success(), "the demo exited with {status}");
        let text = demo.printed()?;
        // Stderr goes to the same file, so this also rules out later errors.
        ensure!(text.trim_end().ends_with("\nOK"), "the output does not end with OK");
        demo.check_output()?;
        demo.check_remaining_files()
    }
    .await;
    demo.attach_output(outcome)
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn demo_keeps_running_and_says_how_to_connect() -> Result<()> {
        let mut demo = Demo::start(&["--keep"])?;
        let outcome = async {
            demo.check_load_progress().await?;
            let (output, process) = (demo.output.clone(), &mut demo.process);
            let began = Instant::now();
            let typed = wait_until_value(DEMO_TIMEOUT, "the command to type", || {
                let ended = process.try_wait();
                let printed = std::fs::read_to_string(&output);
                async move {
                    // Stop waiting. The check below fails on this text, because it is not a command.
                    if let Some(status) = ended? {
                        return Ok(Some(format!("the demo exited by itself with {status}")));
                    }
                    let text = printed?;
                    let commands = text.find("export PATH=").zip(text.find("dmctl top"));
                    Ok(commands.map(|(start, end)| text[start..end].trim().to_owned()))
                }
            })
            .await?;
            ensure!(typed.ends_with(" list-member"), "not a command: {typed}");
            println!("after {:?}: {typed}", began.elapsed());
            // Run the command as a user would, from another directory and with an empty environment.
            let shell = tokio::process::Command::new("sh")
                .args(["-c", &typed])
                .env_clear()
                .current_dir("/")
                .kill_on_drop(true)
                .output();
            let answer = tokio::time::timeout(COMMAND_TIMEOUT, shell).await.context("dmctl timed out")??;
            let members = String::from_utf8_lossy(&answer.stdout);
            ensure!(answer.status.success() && members.contains("\"m3\""), "{typed}: {answer:?}");
            ensure!(
                demo.printed()?.contains("until you press Ctrl-C"),
                "the output does not say for how long it runs"
            );
            let status = demo.process.stop(COMMAND_TIMEOUT).await?;
            ensure!(status.success(), "the demo exited with {status} after SIGTERM");
            ensure!(demo.printed()?.trim_end().ends_with("\nOK"), "the output does not end with OK");
            demo.check_output()?;
            demo.check_remaining_files()
        }
        .await;
        demo.attach_output(outcome)
    }
}
