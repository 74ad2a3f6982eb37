//! Follows docs/tutorial.md on the servers that `dm-chaos demo --keep` leaves running.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Program, Scratch, bin_dir, wait_until_value};
use regex::Regex;

use super::shown_output::assert_shown;
use crate::{
    install::{TIMEOUT, command::run_shell},
    monitoring::read_repo_file,
};

/// An `sh` block of the tutorial.
struct Block {
    commands: String,
    /// The `text` block that directly follows the commands, or nothing.
    shown_output: String,
    /// A check only reads, so the test may repeat it until replication has caught up.
    is_check: bool,
}

fn read_blocks(section: &str) -> Result<Vec<Block>> {
    let block = Regex::new(r"(?s)(.*?)```sh\n(.*?)```\n(?:\n```text\n(.*?)```)?")?;
    let exit_code = Regex::new(r"# exits with (\d)")?;
    let blocks = block.captures_iter(section).map(|found| Block {
        // The test has no terminal on which to answer.
        commands: exit_code
            .replace_all(&found[2], "&& exit 1 || [ $$? = $1 ]")
            .replace("# answer y", "--yes"),
        shown_output: found.get(3).map_or("", |text| text.as_str()).to_owned(),
        is_check: found[1].contains("**Check:**"),
    });
    Ok(blocks.collect())
}

/// Runs a block after the commands in `setup`, and compares its output with the tutorial's.
async fn follow_block(home: &Path, setup: &str, block: &Block) -> Result<()> {
    let script = format!("{setup}\nexec 2>&1\n{}", block.commands);
    let run_and_compare = async || {
        let output = run_shell(home, &script).await?;
        assert_shown(&block.shown_output, &output)?;
        Ok(Some(output))
    };

    let output = if block.is_check {
        wait_until_value(TIMEOUT, &block.commands, run_and_compare).await?
    } else {
        run_and_compare().await?.unwrap_or_default()
    };
    println!("{}{output}", block.commands);
    Ok(())
}

mod heavy {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_step_of_the_tutorial_passes_its_check() -> Result<()> {
        let home = Scratch::new("tutorial")?;
        let log = home.path().join("demo.log");
        let mut demo = Program::new(bin_dir()?.join("dm-chaos"))
            .args(["demo", "--keep", "--rows", "2000"])
            .env("TMPDIR", home.path())
            .output_to(&log)
            .start()?;
        let exports = wait_until_value(TIMEOUT, "the demo's instructions", async || {
            let printed = fs::read_to_string(&log)?;
            ensure!(printed.contains("tutorial.md") && !printed.contains("FAILED"), "{printed}");
            let exports = printed.lines().filter(|line| line.trim_start().starts_with("export "));
            Ok(Some(Vec::from_iter(exports).join("\n")))
        })
        .await?;

        // The first block defines the shell functions that the steps use.
        let tutorial = read_repo_file("docs/tutorial.md");
        let functions = read_blocks(&tutorial)?.into_iter().next().context("the tutorial has no commands")?;
        let setup = format!("export HOME=$PWD DMCTL_OUTPUT=table\n{exports}\n{}", functions.commands);

        let steps =
            Vec::from_iter(tutorial.split("\n## ").filter(|section| section.starts_with(char::is_numeric)));
        ensure!(!steps.is_empty(), "the tutorial has no numbered steps");
        for step in steps {
            let blocks = read_blocks(step)?;
            let ends_with_check =
                blocks.last().is_some_and(|last| last.is_check && !last.shown_output.is_empty());
            ensure!(ends_with_check, "this step has no check: {step}");
            for block in &blocks {
                follow_block(home.path(), &setup, block).await?;
            }
        }

        let status = demo.stop(TIMEOUT).await?;
        ensure!(status.success(), "the demo exited with {status}");
        Ok(())
    }
}
