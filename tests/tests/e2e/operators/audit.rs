//! The audit log has the options that delete or override something.

use anyhow::Result;
use dm_tests::{Server, call_api, wait_until};
use serde_json::Value as Json;

use super::incident::{SOURCE, TASK, TIMEOUT, assert_contains, commit, start};

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn destructive_options_are_audited() -> Result<()> {
        let setup = ["CREATE TABLE t_1 (id INT PRIMARY KEY, v INT)", "CREATE TABLE t_2 LIKE t_1"];
        let f = start([Server::MariaDb; 2], &setup, |task| {
            task.instance.push("route-rules: [r]".to_owned());
            let route = "{schema-pattern: shop, table-pattern: 't_*', target-schema: shop, target-table: t}";
            task.extra.push(format!("shard-mode: optimistic\nroutes: {{r: {route}}}"));
        })
        .await?;
        commit(&f.source, &["ALTER TABLE t_1 ADD c INT", "ALTER TABLE t_2 ADD c DATE"]).await?;
        wait_until(TIMEOUT, "the unlock of the conflicting shard", async || {
            let unlock = [
                "shard-ddl-lock",
                "unlock",
                "shop-`shop`.`t`",
                "-s",
                SOURCE,
                "-d",
                "shop",
                "-t",
                "t_2",
                "--action",
                "skip",
            ];
            f.cluster.dmctl(&unlock).await?.success().map(|_| true)
        })
        .await?;
        f.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
        f.cluster
            .dmctl(&["binlog-schema", "update", TASK, "shop", "t_1", "--from-source", "-s", SOURCE])
            .await?
            .success()?;
        let (status, body) =
            call_api(&f.cluster.master_addrs(), "DELETE", "/tasks/shop?force=true", &Json::Null).await?;
        assert_eq!(status, 204, "{body}");
        let file = f.cluster.write("again.yaml", &f.task_file(TASK, SOURCE, &["shop"]).yaml())?;
        f.cluster.dmctl(&["start-task", "--remove-meta", &file.display().to_string()]).await?.success()?;
        let entries = [
            "start-task shop on s1",
            "shard-ddl-lock unlock shop-`shop`.`t` on s1 (skip)",
            "binlog-schema update shop shop t_1 on s1 --from-source",
            "stop-task shop and remove its checkpoints",
            "start-task shop --remove-meta on s1",
        ];
        assert_contains(&f.cluster.dmctl(&["audit"]).await?.stdout, &entries);
        Ok(())
    }
}
