//! A cluster with the task `shop` from the source `s1`.

use anyhow::Result;
use dm_tests::{Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile};

use crate::tmux::LONG;

pub struct Scene {
    pub cluster: Cluster,
    pub source: Database,
    pub target: Database,
}

impl Scene {
    /// Without sources and tasks.
    pub async fn start(masters: usize, workers: usize) -> Result<Self> {
        let database = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
        let (cluster, source, target) =
            tokio::try_join!(Cluster::start(masters, workers), database(), database())?;
        Ok(Self { cluster, source, target })
    }

    /// Until it follows the binlog.
    pub async fn start_shop(&self) -> Result<()> {
        self.source
            .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(60))"])
            .await?;
        self.cluster.create_source(&SourceFile::new("s1", &self.source)).await?;
        self.cluster.start_task(&TaskFile::new("shop", "s1", &self.target, &["shop"])).await?;
        self.cluster.wait_subtask(LONG, ("shop", "s1"), ("Running", "Sync")).await.map(drop)
    }

    /// A load of `big`.`t` that goes on for longer than a test.
    pub async fn start_slow_load(&self, task: &str) -> Result<()> {
        self.source
            .run(&[
                "CREATE DATABASE big",
                "CREATE TABLE big.t (id INT PRIMARY KEY) SELECT seq AS id FROM big.seq_1_to_100000",
                "ANALYZE TABLE big.t",
            ])
            .await?;
        let mut file = TaskFile::new(task, "s1", &self.target, &["big"]);
        file.instance.push("loader: {max-rows-per-second: 10}".to_owned());
        self.cluster.start_task(&file).await
    }

    /// Stops `shop` with an error that holds this text.
    pub async fn break_shop(&self, text: &str) -> Result<()> {
        self.target
            .run(&["ALTER TABLE shop.t ADD UNIQUE (v)", &format!("INSERT INTO shop.t VALUES (-1, '{text}')")])
            .await?;
        self.source.run(&[&format!("INSERT INTO shop.t VALUES (-2, '{text}')")]).await
    }
}
