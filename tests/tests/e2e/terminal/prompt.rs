//! The interactive prompt: completion, history, pasted text, signals and scripts.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use dm_tests::{Fixture, wait_until};

use super::{
    tasks::start_shop,
    tmux::{Terminal, WAIT_TIMEOUT},
};

#[tokio::test]
async fn the_prompt_completes_and_remembers_commands_without_passwords() -> Result<()> {
    let fixture = Fixture::start(1, 1).await?;
    start_shop(&fixture).await?;
    let terminal = Terminal::open(&fixture.cluster.master_addrs(), 80, 24).await?;
    terminal.run(&format!("export HOME={} DMCTL_OUTPUT=auto; cd", fixture.cluster.dir().display())).await?;
    terminal.start_command("dmctl").await?;
    wait_for_prompt(&terminal, 1, "").await?;
    check_completion(&terminal).await?;
    let lines = [
        "audit",
        "dmctl list-member",
        "encrypt hunter2",
        "hunter2",
        "check-task mysql://u:hunter2@h",
        "binlog inject t \"ALTER USER u IDENTIFIED BY 'hunter2'\"",
    ];
    terminal
        .tmux(&["set-buffer", &lines.join("\n"), ";", "paste-buffer", "-p", ";", "send-keys", "Enter"])
        .await?;
    ensure!(
        wait_for_prompt(&terminal, 2, "").await?.contains("fail to run: [check-task mysql://u:******@h]")
    );
    terminal.press("C-d").await?;
    ensure!(terminal.wait_for_exit().await?.1 == 0);
    let file = fixture.cluster.dir().join(".local/state/raft-dm/dmctl.history");
    ensure!(std::fs::read_to_string(&file)?.lines().skip(1).eq(["audit", "dmctl list-member"]));
    ensure!(file.metadata()?.permissions().mode() & 0o777 == 0o600);

    // Unlike bash's own prompt, the inner shell does not repair the terminal after the signal.
    terminal
        .start_command(
            r#"sh -c 'mode=$(stty -g); sh -c "echo \$\$ >pid; exec dmctl"; test $mode = $(stty -g)'"#,
        )
        .await?;
    wait_for_prompt(&terminal, 1, "").await?;
    terminal.press("Up").await?;
    wait_for_prompt(&terminal, 1, "dmctl list-member").await?;
    terminal.tmux(&["run-shell", &format!("kill $(cat {}/pid)", fixture.cluster.dir().display())]).await?;
    ensure!(terminal.wait_for_exit().await?.1 == 0, "the terminal was not restored");

    let interrupted =
        "dmctl change-password --task shop --password-file -; test $? = 1 && test $mode = $(stty -g)";
    terminal.start_command(&format!("sh -c 'trap : INT; mode=$(stty -g); {interrupted}'")).await?;
    terminal.wait_for_line(&["New password:"]).await?;
    terminal.tmux(&["send-keys", "hunter2", "C-c"]).await?;
    let (text, code) = terminal.wait_for_exit().await?;
    ensure!(code == 0 && !text.contains("hunter2"), "{code}: {text}");

    let script = r"printf 'audit\naudit\nexit\n' | script -qec 'exec dmctl' /dev/null | grep -c OUTCOME";
    ensure!(terminal.run(script).await? == "2", "a script under a pseudo-terminal must lose no line");
    Ok(())
}

async fn check_completion(terminal: &Terminal) -> Result<()> {
    terminal.tmux(&["send-keys", "-l", "query-\tsh"]).await?;
    wait_for_prompt(terminal, 1, "query-status sh").await?;
    // The names of the tasks arrive in the background.
    wait_until(WAIT_TIMEOUT, "the name of the task", || async {
        terminal.press("Tab").await?;
        Ok(terminal.screen().await?.ends_with("query-status shop"))
    })
    .await?;
    for (typed, completed) in [
        ("validation stat\t-s \t--tab\tr\ts\t", "validation status -s s1 --table-stage running shop"),
        ("operate-s\tc\ts1.\t", "operate-source create s1.yaml"),
        ("transf\t\t\t", "transfer-source s1 w1"),
        ("", ""),
    ] {
        terminal.tmux(&["send-keys", "-l", &format!("\u{15}{typed}")]).await?;
        wait_for_prompt(terminal, 1, completed).await?;
    }
    Ok(())
}

/// Waits until the screen ends with the prompt with this `number`, followed by `text`.
async fn wait_for_prompt(terminal: &Terminal, number: usize, text: &str) -> Result<String> {
    let is_shown = |screen: &str| screen.split('»').nth(number).is_some_and(|rest| rest.trim() == text);
    terminal.wait_for_screen(&format!("the prompt with `{text}`"), is_shown).await
}
