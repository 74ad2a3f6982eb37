//! The container image, loaded into a store of the test's own.
use std::path::PathBuf;

use anyhow::Result;
use dm_tests::Scratch;
use tokio::process::Command;

use crate::{VERSION, command::run, dist::Dist};

pub struct Image {
    store: Scratch,
}

impl Image {
    /// The name that it has when it is loaded.
    pub fn name() -> String {
        format!("localhost/raft-dm:{VERSION}")
    }

    /// Loads it, and makes one container of it.
    pub async fn load(dist: &Dist) -> Result<Self> {
        let image = Self { store: Scratch::new("image")? };
        image.buildah(&["pull", "--quiet", &format!("docker-archive:{}", dist.image().display())]).await?;
        image.buildah(&["from", "--pull-never", "--name", "it", &Self::name()]).await?;
        Ok(image)
    }

    /// Runs a command in the container, as the image says.
    pub async fn run(&self, command: &[&str]) -> Result<String> {
        self.buildah(&[&["run", "--isolation", "chroot", "it", "--"], command].concat()).await
    }

    /// The files of the container.
    pub async fn root(&self) -> Result<PathBuf> {
        Ok(self.buildah(&["mount", "it"]).await?.trim().into())
    }

    /// A part of the image's configuration.
    pub async fn setting(&self, name: &str) -> Result<String> {
        let said =
            self.buildah(&["inspect", "--format", &format!("{{{{.OCIv1.Config.{name}}}}}"), "it"]).await?;
        Ok(said.trim().to_owned())
    }

    async fn buildah(&self, words: &[&str]) -> Result<String> {
        let mut command = Command::new("buildah");
        command.arg("--root").arg(self.store.path().join("root"));
        command.arg("--runroot").arg(self.store.path().join("run"));
        run(command.args(["--storage-driver", "vfs"]).args(words)).await
    }
}
