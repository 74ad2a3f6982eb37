//! The container image, loaded into a temporary image store.
use std::path::PathBuf;

use anyhow::Result;
use dm_tests::Scratch;
use tokio::process::Command;

use super::dist::Dist;
use crate::install::{
    PROGRAMS, VERSION,
    command::{assert_contains_all, run_command, run_shell},
};

pub(super) struct Image {
    store: Scratch,
}

impl Image {
    /// Returns the name and tag of the image.
    pub(super) fn name() -> String {
        format!("localhost/raft-dm:{VERSION}")
    }

    /// Loads the image, and creates one container from it.
    pub(super) async fn load(dist: &Dist) -> Result<Self> {
        let image = Self { store: Scratch::new("image")? };
        image.buildah(&["pull", "--quiet", &format!("docker-archive:{}", dist.image().display())]).await?;
        image.buildah(&["from", "--pull-never", "--name", "it", &Self::name()]).await?;
        Ok(image)
    }

    /// Runs a command in the container with the image's settings, and returns its output.
    pub(super) async fn run(&self, command: &[&str]) -> Result<String> {
        self.buildah(&[&["run", "--isolation", "chroot", "it", "--"], command].concat()).await
    }

    /// Mounts the container's root file system, and returns its path.
    pub(super) async fn mount_root(&self) -> Result<PathBuf> {
        Ok(self.buildah(&["mount", "it"]).await?.trim().into())
    }

    /// Returns the field `name` of the image's OCI configuration.
    pub(super) async fn setting(&self, name: &str) -> Result<String> {
        let output =
            self.buildah(&["inspect", "--format", &format!("{{{{.OCIv1.Config.{name}}}}}"), "it"]).await?;
        Ok(output.trim().to_owned())
    }

    async fn buildah(&self, args: &[&str]) -> Result<String> {
        let mut command = Command::new("buildah");
        command.arg("--root").arg(self.store.path().join("root"));
        command.arg("--runroot").arg(self.store.path().join("run"));
        run_command(command.args(["--storage-driver", "vfs"]).args(args)).await
    }
}

#[tokio::test]
async fn the_image_has_only_the_programs_and_runs_without_root() {
    let image = Image::load(&Dist::from_env()).await.unwrap();
    let root = image.mount_root().await.unwrap();
    let files =
        run_shell(&root, "find . -type f | sort; stat -c %u var/lib/raft-dm; stat -c %a tmp").await.unwrap();
    let expected = "./usr/bin/dm-master ./usr/bin/dm-worker ./usr/bin/dmctl ./usr/share/doc/raft-dm/copyright 65532 1777";
    assert_eq!(files.split_whitespace().collect::<Vec<_>>().join(" "), expected);
    assert_eq!(image.setting("User").await.unwrap(), "65532:65532");
    for program in PROGRAMS {
        assert_contains_all(&image.run(&[program, "-V"]).await.unwrap(), &[VERSION]);
    }
}
