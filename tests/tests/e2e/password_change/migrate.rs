//! `dmctl migrate`, run again after its passwords have changed.

use anyhow::Result;

use super::set_password;
use crate::migrate::user::{Run, SECRET, User};

fn migrate(user: &User, passwords: [&str; 2], flags: &[&str]) -> Result<Run> {
    let source = format!("mysql://mover:{SECRET}{}@127.0.0.1:{}/shop", passwords[0], user.source.port());
    let target = format!("mysql://mover:{SECRET}{}@127.0.0.1:{}", passwords[1], user.target.port());
    user.dmctl(&[], &[&["migrate", &source, &target, "--objects", "all"], flags].concat())
}

async fn rotate(user: &User, suffixes: [&str; 2]) -> Result<()> {
    set_password(&user.source, "mover", &format!("{SECRET}{}", suffixes[0])).await?;
    set_password(&user.target, "mover", &format!("{SECRET}{}", suffixes[1])).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_run_stores_its_passwords_before_and_after_the_switch() -> Result<()> {
    let user = User::new().await?;
    let switch = ["--cutover", "--reverse", "--yes", "--admin", "root"];
    rotate(&user, ["a", "b"]).await?;
    migrate(&user, ["a", "b"], &["--once"])?.expect(0, &["all equal"]).await?;

    rotate(&user, ["c", "d"]).await?;
    let mut run = migrate(&user, ["c", "d"], &switch)?;
    run.wait_for(&[
        "in source shop-",
        "in task shop.",
        "Resumed",
        "has switched",
        "task shop_reverse, 0 s behind",
    ])
    .await?;
    run.interrupt(0).await?;

    // A wrong password is not stored, and the reverse task continues with the right one.
    let mut run = migrate(&user, ["c", "typo"], &switch)?;
    run.wait_for(&["the target keeps its stored login", "task shop_reverse, 0 s behind"]).await?;
    run.interrupt(0).await?;

    rotate(&user, ["e", "f"]).await?;
    user.target.run(&["INSERT INTO shop.orders VALUES ()"]).await?;
    let mut run = migrate(&user, ["e", "f"], &switch)?;
    let stored = [", task shop_reverse.", "source shop_target, task shop, the cutover of task shop."];
    run.wait_for(&[stored[0], stored[1], "task shop_reverse, 0 s behind"]).await?;
    user.wait_until_equal(&["shop"]).await?;
    run.interrupt(0).await?;

    // The command itself starts the migration's cluster.
    rotate(&user, ["e", "g"]).await?;
    std::fs::write(user.path("password"), format!("{SECRET}g\n"))?;
    let change = format!("change-password --task shop --password-file {}", user.path("password"));
    user.beside(&run, &change)?.expect(0, &["has logged in"]).await?;
    user.beside(&run, "cutover shop --back --yes")?.expect(0, &[]).await?;
    user.beside(&run, "cutover shop --finish")?.expect(0, &["finished"]).await.map(drop)
}
