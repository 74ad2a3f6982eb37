//! The confirmation of `dmctl reload`.

use anyhow::{Result, ensure};
use dm_tests::Fixture;

use super::{
    tasks::start_shop,
    tmux::{Terminal, find_line},
};

#[tokio::test]
async fn a_confirmation_covers_only_the_tables_that_it_has_listed() -> Result<()> {
    let fixture = Fixture::start(1, 1).await?;
    let terminal = Terminal::open(&fixture.cluster.master_addrs(), 400, 40).await?;
    start_shop(&fixture).await?;
    let ask = async || {
        terminal.start_command("dmctl reload shop --tables shop.t").await?;
        terminal.wait_for_line(&["[y/N]"]).await
    };
    let confirm = async || {
        terminal.tmux(&["send-keys", "y", "Enter"]).await?;
        terminal.wait_for_exit().await
    };

    ask().await?;
    let child = "CREATE TABLE shop.child (t INT, FOREIGN KEY (t) REFERENCES shop.t (id) ON DELETE CASCADE)";
    fixture.source.run(&[child]).await?;
    fixture.target.wait_for_row("SHOW TABLES FROM shop LIKE 'child'").await?;
    fixture.target.run(&["INSERT INTO shop.child VALUES (NULL)"]).await?;
    let (text, code) = confirm().await?;
    ensure!(code != 0 && text.contains("the confirmation has not listed `shop`.`child`"), "{text}");
    fixture.target.wait_for_row("SELECT 1 FROM shop.child").await?;

    find_line(&ask().await?, &["shop.child"])?;
    let (text, code) = confirm().await?;
    ensure!(code == 0, "{text}");
    fixture.target.wait_for_row("SELECT 1 FROM shop.child HAVING COUNT(*) = 0").await
}
