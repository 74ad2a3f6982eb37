//! `cutover`: its confirmations, and a leader that freezes while dmctl is connected to it.

use anyhow::{Result, ensure};
use dm_tests::Fixture;

use super::{
    tasks::start_shop,
    tmux::{Terminal, find_line},
};

const SWITCH: &str = "dmctl cutover shop --reverse --admin root";

/// Answers the running command's question, and returns its output.
async fn answer(terminal: &Terminal, key: &str, expected_code: u8) -> Result<String> {
    terminal.wait_for_line(&["[y/N]"]).await?;
    terminal.press(key).await?;
    terminal.press("Enter").await?;
    let (text, code) = terminal.wait_for_exit().await?;
    ensure!(code == expected_code, "dmctl exited with {code}: {text}");
    Ok(text)
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn terminal_cutover_asks_first_and_survives_a_frozen_leader() -> Result<()> {
        let fixture = Fixture::start(3, 1).await?;
        for server in [&fixture.source, &fixture.target] {
            server.run(&["GRANT ALL ON *.* TO dm_source, dm_target WITH GRANT OPTION"]).await?;
        }
        start_shop(&fixture).await?;
        let leader = fixture.cluster.leader().await?;
        // dmctl gets only the leader's address and must discover the other masters.
        let terminal = Terminal::open(&fixture.cluster.member(&leader)?.addr(), 100, 100).await?;
        terminal.start_command(SWITCH).await?;
        answer(&terminal, "n", 1).await?;
        find_line(&terminal.run("dmctl cutover shop --status").await?, &["has had no cutover"])?;

        terminal.start_command(SWITCH).await?;
        find_line(&terminal.wait_for_line(&["[y/N]"]).await?, &["ACCOUNT UNLOCK;"])?;
        fixture.cluster.freeze(&leader)?;
        let text = answer(&terminal, "y", 0).await?;
        fixture.cluster.thaw(&leader)?;
        for part in ["The target is in charge", "Writes were paused", "Position of the target", "shop --back"]
        {
            find_line(&text, &[part])?;
        }
        let prefix = "To end the cutover:";
        terminal.start_command(find_line(&text, &[prefix])?.trim_start_matches(prefix)).await?;
        find_line(&answer(&terminal, "y", 0).await?, &["is finished"]).map(drop)
    }
}
