//! Runs the README's commands, from installing the package to a migration that moves to a cluster.
use dm_tests::{Database, Flavor, Network};

use super::{
    databases::{assert_replicating, start_database, wait_for_new_row},
    dist::Dist,
    host::{HOME, Host},
    page::commands_under,
};
use crate::install::command::assert_contains_all;

#[tokio::test(flavor = "multi_thread")]
async fn the_first_migration_works() {
    let dist = Dist::from_env();
    let network = Network::start(3, 0).await.unwrap();
    let [source, target] = ["m2", "m3"].map(|member| network.address(member).unwrap());
    let names = format!("{source} old-host\n{target} new-host\n");
    let (host, (source, _source_port), (target, _target_port)) = tokio::try_join!(
        Host::boot(&network, "m1", "first", &names),
        start_database(&network, "m2", Flavor::MariaDb),
        start_database(&network, "m3", Flavor::MariaDb)
    )
    .unwrap();
    for database in [&source, &target] {
        database.run(&["CREATE USER dm IDENTIFIED BY 'secret'", "GRANT ALL ON *.* TO dm"]).await.unwrap();
    }
    let table = "CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY)";
    source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE DATABASE billing",
            table,
            "INSERT INTO shop.orders VALUES (1)",
        ])
        .await
        .unwrap();

    let install = commands_under("README.md", "Install").join("\n");
    let (release, install) = install.split_once('\n').unwrap();
    assert_eq!(release, "./deploy/release.sh --out dist", "the command that built the package");
    host.run_as_admin("mkdir dist; umask 077; printf '[client]\\npassword=secret\\n' > .my.cnf")
        .await
        .unwrap();
    host.upload(&dist.package(), &format!("{HOME}/dist")).unwrap();
    host.run_as_admin(install).await.unwrap();
    migrate_without_a_cluster(&host, &source, &target).await;

    let blocks = commands_under("README.md", "A highly available cluster");
    host.run_as_admin(&blocks[0]).await.unwrap();
    host.retry_as_root("curl -fsS 127.0.0.1:8262/health").await.unwrap();
    // A worker is healthy before the leader has opened its session.
    host.retry_as_root("dmctl --master-addr 127.0.0.1:8261 list-member --worker | grep free").await.unwrap();
    let output = host.run_as_admin(&blocks[1..].join("\n")).await.unwrap();
    assert_contains_all(&output, &["all equal", "TASK", "Running"]);
    assert_replicating(&source, &target, "clustered").await;
}

/// Runs the first command until it is ready, interrupts it, and resumes it with `--once`.
async fn migrate_without_a_cluster(host: &Host, source: &Database, target: &Database) {
    let command = commands_under("README.md", "Migrate a database").join("\n");
    let script = format!("echo $$ > pid; exec {command} > output");
    let interrupt = async {
        host.retry_as_root(&format!("cat {HOME}/output; grep 'ready to switch' {HOME}/output")).await?;
        // After DDL, Ctrl-C would exit with 2 until the table is verified again.
        source.run(&["INSERT INTO shop.orders VALUES (2)"]).await?;
        wait_for_new_row(source, target, "followed").await;
        host.run_as_admin("kill -INT $(cat pid)").await
    };
    tokio::try_join!(host.run_as_admin(&script), interrupt).unwrap();
    source.run(&["ALTER TABLE shop.orders ADD resumed INT"]).await.unwrap();
    assert_contains_all(&host.run_as_admin(&format!("{command} --once")).await.unwrap(), &["all equal"]);
}
