//! Runs `dmctl migrate` from the tarball, the image and the layouts of `cargo install`. `readme.rs` has the package.
use dm_tests::{
    Database, DatabaseOptions, Flavor, SOURCE_USER, Scratch, TARGET_USER, bin_dir, compare_databases,
};

use super::{dist::Dist, image::Image};
use crate::install::command::run_shell;

struct Servers {
    source: Database,
    target: Database,
}

impl Servers {
    async fn start() -> Self {
        let start = || Box::pin(Database::start(Flavor::MariaDb, DatabaseOptions::default()));
        let (source, target) = tokio::try_join!(start(), start()).unwrap();
        for (server, user) in [(&source, SOURCE_USER), (&target, TARGET_USER)] {
            server.run(&[&format!("GRANT ALL ON *.* TO {user}")]).await.unwrap();
        }
        Self { source, target }
    }

    /// Creates `database` on the source, and returns the command that migrates it.
    async fn prepare(&self, database: &str) -> String {
        let table = format!("CREATE TABLE {database}.t (id INT PRIMARY KEY) SELECT 1 AS id");
        self.source.run(&[&format!("CREATE DATABASE {database}"), &table]).await.unwrap();
        let url = |user, server: &Database| {
            format!("mysql://{user}:{}@127.0.0.1:{}", server.password(), server.port())
        };
        format!(
            "dmctl migrate {}/{database} {} --once",
            url(SOURCE_USER, &self.source),
            url(TARGET_USER, &self.target)
        )
    }

    async fn assert_migrated(&self, database: &str) {
        let diff = compare_databases(&self.source, &self.target, &[database]).await.unwrap();
        assert!(diff.is_equal() && diff.rows_compared == 1, "{diff}");
    }

    /// Runs the script `install` in an empty home directory, then `dmctl migrate` with `prefix` before it.
    async fn migrate_after(&self, database: &str, install: &str, prefix: &str) {
        let (home, command) = (Scratch::new(database).unwrap(), self.prepare(database).await);
        let script = format!("{install}\nenv -i HOME=\"$PWD\" {prefix}{command}\nls .local/state/raft-dm/*");
        run_shell(home.path(), &script).await.unwrap();
        self.assert_migrated(database).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tarball_and_the_image_migrate_a_database() {
    let dist = Dist::from_env();
    let servers = Servers::start().await;
    // Only a link to dmctl is at hand, and the path of the programs has a space.
    let unpack = format!(
        "mkdir 'a b'; tar xzf '{}' --strip-components 1 -C 'a b'; ln -s 'a b/bin/dmctl'",
        dist.tarball().display()
    );
    servers.migrate_after("tarball", &unpack, "./").await;

    let image = Image::load(&dist).await.unwrap();
    let command = servers.prepare("image").await;
    image.run(&command.split(' ').collect::<Vec<_>>()).await.unwrap();
    servers.assert_migrated("image").await;
    let written = run_shell(&image.mount_root().await.unwrap(), "find . -type f -uid 65532").await.unwrap();
    let is_on_volume = |file: &str| file.starts_with("./var/lib/raft-dm/");
    assert!(!written.is_empty() && written.lines().all(is_on_volume), "{written}");
}

/// `cargo install` only copies the programs, into one directory or into one per `--root`.
#[tokio::test(flavor = "multi_thread")]
async fn programs_laid_out_as_by_cargo_migrate_a_database() {
    let servers = Servers::start().await;
    for (database, dir) in [("together", ".cargo/bin"), ("apart", "other/bin")] {
        let install = format!(
            "mkdir -p .cargo/bin {dir}; cp '{built}/dmctl' .cargo/bin; ln -s '{built}'/dm-{{master,worker}} {dir}",
            built = bin_dir().unwrap().display()
        );
        servers.migrate_after(database, &install, "PATH=\"$PWD/other/bin\" .cargo/bin/").await;
    }
}
