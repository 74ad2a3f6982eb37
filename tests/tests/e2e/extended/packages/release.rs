//! Runs `deploy/release.sh` on a machine without buildah.
use dm_tests::Scratch;

use super::dist::Dist;
use crate::install::{
    command::{assert_contains_all, run_shell},
    workspace_dir,
};

#[tokio::test]
async fn the_package_and_the_tarball_need_no_buildah() {
    let dist = Dist::from_env();
    let scratch = Scratch::new("release").unwrap();
    let script = format!(
        r#"mkdir path; ln -s /usr/bin/* path; ln -sf "$(command -v cargo)" "$(command -v rustc)" path; rm -f path/buildah
           tar xzf '{}' --strip-components 1
           PATH=$PWD/path '{}/deploy/release.sh' --out dist --programs bin
           cd dist; sha256sum --check SHA256SUMS; dpkg-deb --contents ./*.deb"#,
        dist.tarball().display(),
        workspace_dir().display()
    );
    let output = run_shell(scratch.path(), &script).await.unwrap();
    assert_contains_all(&output, &["image is not built", ".deb: OK", ".tar.gz: OK", "./usr/bin/dm-worker"]);
    assert!(!Dist(scratch.path().join("dist")).image().exists());
}
