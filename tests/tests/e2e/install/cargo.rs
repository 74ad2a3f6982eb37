//! Tests `cargo install --git` up to the point where it would compile.
use std::{env, fs, path::PathBuf};

use dm_tests::Scratch;

use super::{PROGRAMS, command::run_shell, workspace_dir};

/// Returns the lines of the manifest's `table`, without comments and without the settings of the test tools.
fn manifest_settings<'a>(manifest: &'a str, table: &str) -> Vec<&'a str> {
    let section =
        manifest.lines().skip_while(|line| *line != table).skip(1).take_while(|line| !line.starts_with('['));
    let skipped = ["#", "dm-chaos ", "dm-tests."];
    section.filter(|line| !line.is_empty() && !skipped.iter().any(|start| line.starts_with(start))).collect()
}

/// The crate is outside the workspace, so it inherits nothing.
#[test]
fn the_crate_raft_dm_has_the_settings_of_the_workspace() {
    let read = |path: &str| fs::read_to_string(workspace_dir().join(path)).unwrap();
    let (root, own) = (read("Cargo.toml"), read("deploy/raft-dm/Cargo.toml"));
    for table in ["[profile.release]", "[profile.release.package]"] {
        assert!(!manifest_settings(&root, table).is_empty(), "{table}");
        assert_eq!(manifest_settings(&own, table), manifest_settings(&root, table));
    }
    let package = manifest_settings(&own, "[package]");
    assert_eq!(package[2..], manifest_settings(&root, "[workspace.package]"));
    assert!(read("deploy/raft-dm/Cargo.lock") == read("Cargo.lock"), "the lock files differ");
}

#[tokio::test]
async fn no_two_crates_of_the_workspace_build_the_same_program() {
    let list = "cargo metadata --locked --offline --no-deps --format-version 1 \
                | jq -r '.packages[].targets[] | select(.kind == [\"bin\"]) | .name' | sort";
    let programs = run_shell(&workspace_dir(), list).await.unwrap();
    assert_eq!(programs.lines().collect::<Vec<_>>(), ["dm-chaos", "dm-master", "dm-worker", "dmctl"]);
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn cargo_finds_each_crate_and_its_programs_in_a_repository() {
        let scratch = Scratch::new("cargo").unwrap();
        let dir = scratch.path();
        let home = env::var_os("CARGO_HOME").map(PathBuf::from);
        let home = home.unwrap_or_else(|| PathBuf::from(env::var("HOME").unwrap()).join(".cargo"));
        // Commit the working tree to a new repository. Use a separate Cargo home that shares the registry, so
        // that the clone is not left in the real one.
        let prepare = format!(
            "git init -q repository; git -C '{workspace}' ls-files -z | tar -C '{workspace}' --null -T - -c | tar -C repository -x
         git -C repository add .; git -C repository -c user.name=test -c user.email=test@example.invalid commit -qm all
         mkdir home; for part in '{home}'/{{registry,config.toml}}; do [ ! -e \"$part\" ] || ln -s \"$part\" home; done",
            workspace = workspace_dir().display(),
            home = home.display()
        );
        run_shell(dir, &prepare).await.unwrap();

        // Even with `--locked`, cargo only prints this warning, and then selects the latest versions.
        const CARGO_MISSES_LOCK_FILE: &str = "no Cargo.lock file published";
        let find_warning =
            format!("grep -q '{CARGO_MISSES_LOCK_FILE}' '{}'", std::env::var("CARGO").unwrap());
        run_shell(dir, &find_warning).await.expect("cargo has reworded its warning");

        let crates = PROGRAMS.iter().map(|program| (*program, std::slice::from_ref(program)));
        for (name, programs) in crates.chain([("raft-dm", &PROGRAMS[..])]) {
            // Given an unknown program, cargo resolves the lock file and lists the crate's programs.
            let install = format!(
                "CARGO_HOME=$PWD/home CARGO_TARGET_DIR=$PWD/target \
                 cargo install --color never --locked --git file://$PWD/repository {name} --bin none"
            );
            let output = run_shell(dir, &install).await.unwrap_err().to_string();
            assert!(!output.contains(CARGO_MISSES_LOCK_FILE), "{output}");
            let listed = output.split_once("available bin targets:").unwrap_or_else(|| panic!("{output}")).1;
            assert_eq!(listed.split_whitespace().collect::<Vec<_>>(), programs, "{output}");
        }
    }
}
