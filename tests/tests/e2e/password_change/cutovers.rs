//! Passwords that change during and after a switch.

use anyhow::{Result, ensure};
use dm_tests::{Migration, SOURCE_USER, Scratch, TARGET_USER, call_api, pairs};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;

use super::{SECRET, assert_refused, change, new_password, set_password, try_change};
use crate::cutover::{
    application::{Client, is_writable},
    commands::{CutoverCommands as _, SOURCES, TASK, between, with_migration},
};

const REVERSE: &str = "shop_reverse";
const OF_SOURCE: [&str; 2] = ["--source", SOURCES[0]];
const OF_TARGET: [&str; 2] = ["--task", TASK];
const SOURCE_ADVICE: &str = "`dmctl change-password --source source-01 --password-file FILE`";
const TARGET_ADVICE: &str = "`dmctl change-password --task shop --password-file FILE`";

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_way_back_and_the_finish_work_after_both_passwords_have_changed() -> Result<()> {
        let scratch = Scratch::new("key")?;
        let key_file = scratch.path().join("secret.key");
        std::fs::write(&key_file, "1".repeat(64))?;
        let mut options = between(pairs::MARIADB_TO_MARIADB);
        options.cluster.master_args =
            vec![format!("--secret-key-path={}", key_file.display()), "--openapi".into()];

        with_migration(options, async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            let api = m.cluster.member("m1")?.addr();
            call_api(&api, "POST", "/tasks/templates/import", &json!({"overwrite": true})).await?;
            let client = Client::start(&m.source, &m.target);
            m.switch(&["--reverse"]).await?;

            // The target's password changes. Every other way to store it is refused, and names the command.
            set_password(&m.target, TARGET_USER, &new_password(1)).await?;
            let blocked = m.dry_run(&["--back"]).await?;
            ensure!(
                blocked.code != 0 && blocked.json.to_string().contains(TARGET_ADVICE),
                "{:#}",
                blocked.json
            );
            m.task.target_user.1 = new_password(1);
            let refusal = format!("{:#}", m.cluster.start_task(&m.task).await.unwrap_err());
            ensure!(refusal.contains("51124") && refusal.contains(TARGET_ADVICE), "{refusal}");
            let (_, mut task) = call_api(&api, "GET", "/tasks/shop", &json!(null)).await?;
            task["target_config"]["password"] = json!(new_password(1));
            let (_, refusal) = call_api(&api, "PUT", "/tasks/shop", &json!({"task": task})).await?;
            ensure!(refusal.to_string().contains(TARGET_ADVICE), "{refusal}");

            let encrypted = m.cluster.dmctl(&["encrypt", &new_password(1)]).await?.stdout;
            assert_eq!(
                change(&m.cluster, &OF_TARGET, encrypted.trim()).await?,
                "source shop_target, task shop, the cutover of task shop, task template shop"
            );
            assert_eq!(change(&m.cluster, &OF_TARGET, &new_password(1)).await?, "");
            m.wait_task_synced(REVERSE).await?;
            m.switch(&["--back"]).await?;
            client.wait_for_orders_on(&m.source).await?;
            m.wait_task_synced(TASK).await?;

            // The source's password changes, and `--finish` cannot get past it.
            set_password(&m.source, SOURCE_USER, &new_password(2)).await?;
            let repair = async {
                m.wait_status("the refused login", |status| status.to_string().contains(SOURCE_ADVICE))
                    .await?;
                change(&m.cluster, &OF_SOURCE, &new_password(2)).await
            };
            let (finished, changed) = tokio::try_join!(Box::pin(m.cutover(&["--finish"])), Box::pin(repair))?;
            assert_eq!(changed, "source source-01, task shop_reverse");
            finished.expect("finished", true)?;
            client.stop_and_verify(&m.source).await?;

            let audit = m.cluster.dmctl(&["audit"]).await?.stdout;
            ensure!(audit.contains("change-password --task shop (password)"), "{audit}");
            let search = std::process::Command::new("grep")
                .args(["-rl", "--exclude=*.txt", "--exclude=*.yaml", SECRET])
                .arg(m.cluster.dir())
                .output()?;
            assert_eq!(search.status.code(), Some(1), "a log or a data file has a password: {search:?}");
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_for_the_point_of_no_return_and_reaches_a_reverse_task_in_the_making() -> Result<()> {
    with_migration(between(pairs::MYSQL_80_TO_84), async |m| {
        m.grant_everything().await?;
        m.start_task().await?;
        let prepared = m.hold_at("cutover_reverse_prepared").await?.only_task()?;
        let sealed = m.hold_at("cutover_sealed").await?.only_task()?;

        let interfere = async {
            sealed.wait().await?;
            let impatient = [&OF_TARGET[..], &["--rpc-timeout", "1s"]].concat();
            let waited = try_change(&m.cluster, &impatient, &new_password(1)).await?;
            assert_refused(&waited, 51232)?;
            ensure!(waited.stderr.contains("Waiting"), "{waited:?}");
            sealed.release()?;

            // The coordinator has built the reverse task's files with the passwords that are replaced now.
            prepared.wait().await?;
            set_password(&m.target, TARGET_USER, &new_password(1)).await?;
            set_password(&m.source, SOURCE_USER, &new_password(2)).await?;
            assert_eq!(
                change(&m.cluster, &OF_TARGET, &new_password(1)).await?,
                "task shop, the cutover of task shop"
            );
            assert_eq!(change(&m.cluster, &OF_SOURCE, &new_password(2)).await?, "source source-01");
            prepared.release()
        };
        tokio::try_join!(Box::pin(m.switch(&["--reverse"])), Box::pin(interfere))?;
        m.target.run(&["INSERT INTO shop.orders (token) VALUES (1)"]).await?;
        m.source.wait_for_row("SELECT 1 FROM shop.orders WHERE token = 1").await?;

        // Only the cutover's record has the task's file now. `operate-source update` changes one copy, and says so.
        m.command(&["stop-task", TASK]).await?;
        set_password(&m.target, TARGET_USER, "r0tated3").await?;
        let shown = m.cluster.dmctl(&["config", "source", "shop_target"]).await?.success()?;
        let file =
            m.cluster.write("edited.yaml", &shown["cfg"].as_str().unwrap().replace("******", "r0tated3"))?;
        let updated = m.cluster.dmctl(&["operate-source", "update", &file.display().to_string()]).await?;
        ensure!(updated.success()?.to_string().contains(TARGET_ADVICE), "{updated:?}");
        assert_eq!(change(&m.cluster, &OF_TARGET, "r0tated3").await?, "the cutover of task shop");

        m.wait_task_synced(REVERSE).await?;
        m.switch(&["--back"]).await?;
        m.wait_task_synced(TASK).await?;
        ensure!(is_writable(&m.source).await && !is_writable(&m.target).await);
        Ok(())
    })
    .await
}

/// Changes one password on its server and in the cluster, and kills `victim` while the command runs.
async fn rotate_under_fire(
    m: &Migration,
    on_target: bool,
    password: &str,
    victim: &str,
    delay_ms: u64,
) -> Result<()> {
    let (server, user, flags) =
        if on_target { (&m.target, TARGET_USER, OF_TARGET) } else { (&m.source, SOURCE_USER, OF_SOURCE) };
    set_password(server, user, password).await?;

    let pid = rustix::process::Pid::from_raw(m.cluster.member(victim)?.pid()?.try_into()?).unwrap();
    let kill = async {
        // The delay only varies the moment of the kill. Every moment must be safe.
        tokio::time::sleep(std::time::Duration::from_millis(delay_ms)).await;
        anyhow::Ok(rustix::process::kill_process(pid, rustix::process::Signal::KILL)?)
    };
    let (output, ()) = tokio::try_join!(try_change(&m.cluster, &flags, password), kill)?;
    println!("with {victim} killed after {delay_ms} ms: {output:?}");

    // Whether or not the command has taken effect, all three copies of the target's password, or both of the source's,
    // are in the same state.
    let unchecked = [&flags[..], &["--skip-check"]].concat();
    let repeat = async || change(&m.cluster, &unchecked, password).await.map(Some);
    let changed = dm_tests::wait_until_value(crate::cutover::commands::TIMEOUT, "a leader", repeat).await?;
    let all = if on_target {
        "source shop_target, task shop, the cutover of task shop"
    } else {
        "source source-01, task shop_reverse"
    };
    ensure!(changed.is_empty() || (changed == all && output.code != 0), "{changed:?} after {output:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_rotate_under_writes_while_leaders_and_workers_are_killed() -> Result<()> {
    let mut options = between(pairs::MARIADB_TO_MARIADB);
    options.cluster.masters = 3;
    with_migration(options, async |m| {
        m.grant_everything().await?;
        m.start_task().await?;
        let client = Client::start(&m.source, &m.target);
        let mut random = StdRng::seed_from_u64(39);
        let mut rotations = 0;

        for (flag, task) in [("--reverse", REVERSE), ("--back", TASK)] {
            m.switch(&[flag]).await?;
            for kills_leader in [true, false] {
                for on_target in [true, false] {
                    rotations += 1;
                    let victim =
                        if kills_leader { m.cluster.leader().await? } else { m.bound_worker().await? };
                    let delay_ms = random.random_range(0..300);
                    rotate_under_fire(m, on_target, &new_password(rotations), &victim, delay_ms).await?;
                    m.cluster.restart(&victim)?;
                    m.cluster.wait_ready().await?;
                }
            }
            m.wait_task_synced(task).await?;
        }

        client.wait_for_orders_on(&m.source).await?;
        client.stop_and_verify(&m.source).await?;
        m.cutover(&["--finish"]).await?.expect("finished", true)?;
        Ok(())
    })
    .await
}
