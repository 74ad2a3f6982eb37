//! Tests TLS to a database, with certificate files that exist only where dmctl runs.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{
    Authority, Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile, compare_databases,
    wait_until,
};

const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn files_of_the_security_block_are_read_by_dmctl_and_kept_secret() -> Result<()> {
    let authority = Authority::new("the authority")?;
    let certificate = Some(authority.issue("the source")?);
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MySql, DatabaseOptions { certificate, ..DatabaseOptions::default() }),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    let fill = [
        "ALTER USER dm_source REQUIRE X509",
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY)",
    ];
    source.run(&fill).await?;
    source.run(&["INSERT INTO shop.t VALUES (1), (2)"]).await?;

    let cluster = Cluster::start(1, 1).await?;
    let (own, other) = (authority.issue("a worker")?, authority.issue("another")?);
    let write =
        |name: &str, pem: &str| Ok::<_, anyhow::Error>(cluster.write(name, pem)?.display().to_string());
    let [ca, cert] = [write("ca.pem", &authority.pem)?, write("cert.pem", &own.cert)?];
    let [key, wrong] = [write("key.pem", &own.key)?, write("wrong.pem", &other.key)?];
    let mut file = SourceFile::new("source-01", &source);
    file.extra = vec![format!("  security: {{ssl-ca: {ca}, ssl-cert: {cert}, ssl-key: {wrong}}}")];
    let error = format!("{:#}", cluster.create_source(&file).await.unwrap_err());
    ensure!(error.contains("11112") && error.contains(&wrong), "{error}");
    file.extra = vec![format!("  security: {{ssl-ca: {ca}, ssl-cert: {cert}, ssl-key: {key}}}")];
    cluster.create_source(&file).await?;
    for path in [ca, cert, key] {
        std::fs::remove_file(path)?;
    }
    cluster.start_task(&TaskFile::new("task", "source-01", &target, &["shop"])).await?;
    cluster.wait_subtask(TIMEOUT, ("task", "source-01"), ("Running", "Sync")).await?;
    source.run(&["INSERT INTO shop.t VALUES (3)"]).await?;
    wait_until(TIMEOUT, "the row on the target", || async {
        Ok(compare_databases(&source, &target, &["shop"]).await?.is_equal())
    })
    .await?;

    // Updating another setting requires neither the password nor the certificate files.
    let edited = cluster.dir().join("edited.yaml").display().to_string();
    cluster.dmctl(&["config", "source", "source-01", "--path", &edited]).await?.success()?;
    let shown = std::fs::read_to_string(&edited)?;
    ensure!(shown.contains("password: '******'") && !shown.contains("base64"), "{shown}");
    std::fs::write(&edited, shown.replace("remain-space: 15", "remain-space: 1"))?;
    cluster.dmctl(&["operate-source", "update", &edited]).await?.success()?;
    source.run(&["INSERT INTO shop.t VALUES (4)"]).await?;
    wait_until(TIMEOUT, "the row after the update", || async {
        Ok(compare_databases(&source, &target, &["shop"]).await?.is_equal())
    })
    .await?;
    Ok(())
}
