//! `dmctl migrate` with a target on which each connection has a fixed speed.
use anyhow::Result;
use dm_tests::Proxy;

use super::table;
use crate::migrate::user::{User, url, url_at};

#[tokio::test(flavor = "multi_thread")]
async fn migrate_adds_connections_by_itself_or_takes_their_number() -> Result<()> {
    let user = User::new().await?;
    user.source.run(&["USE shop", &table("big", ", PRIMARY KEY (id)", 250_000)]).await?;
    let proxy = Proxy::start(user.target.port()).await?;
    proxy.limit_each_connection(2);
    let urls = [url(&user.source, "shop"), url_at(proxy.port(), "?ssl-mode=DISABLED")];
    let wait_for_snapshots = async |count: u32| {
        let sql = format!("SELECT 1 FROM information_schema.INNODB_TRX HAVING COUNT(*) = {count}");
        user.source.wait_for_row(&sql).await
    };
    let mut run = user.dmctl(&[], &["migrate", &urls[0], &urls[1], "--once"])?;
    wait_for_snapshots(16).await?;
    run.interrupt(2).await?;

    proxy.limit_each_connection(16);
    let mut run = user.dmctl(&[], &["migrate", &urls[0], &urls[1], "--once", "--threads", "24"])?;
    wait_for_snapshots(24).await?;
    run.expect(0, &["with the changed options", "all equal"]).await?;
    user.migrate(&["--threads", "0"])?.expect(2, &["1..=64"]).await.map(drop)
}
