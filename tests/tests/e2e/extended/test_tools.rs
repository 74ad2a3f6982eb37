//! Runs the scripts of `deploy/test-tools` as a newcomer's machine would.
use dm_tests::Scratch;

use crate::install::{
    command::{assert_contains_all, run_shell},
    workspace_dir,
};

#[tokio::test]
async fn conda_forge_needs_neither_micromamba_nor_conda() {
    let scratch = Scratch::new("conda-install").unwrap();
    let script = format!(
        r#"mkdir path; ln -s /usr/bin/* path; rm -f path/micromamba path/conda
           PATH=$PWD/path RAFT_DM_CACHE=$PWD/cache '{}/deploy/test-tools/conda-install.sh' helm
           ls cache"#,
        workspace_dir().display()
    );

    let output = run_shell(scratch.path(), &script).await.unwrap();
    assert_contains_all(&output, &["Version:\"v3.", "py-rattler"]);
}
