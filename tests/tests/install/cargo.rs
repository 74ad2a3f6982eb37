//! `cargo install --git`, up to where it would compile. That the crate raft-dm names all that the programs need is shown by
//! `deploy/release.sh`, which compiles them with nothing else.
use std::{env, path::PathBuf};

use dm_tests::Scratch;

use crate::{PROGRAMS, command::shell, workspace};

#[tokio::test]
async fn cargo_finds_each_crate_and_its_programs_in_a_repository() {
    let scratch = Scratch::new("cargo").unwrap();
    let dir = scratch.path();
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.unwrap_or_else(|| PathBuf::from(env::var("HOME").unwrap()).join(".cargo"));
    // The files as they are now; and a home that has the crates, so that the clone does not stay in the real one.
    let prepare = format!(
        "git init -q repository; git -C '{workspace}' ls-files -z | tar -C '{workspace}' --null -T - -c | tar -C repository -x
         git -C repository add .; git -C repository -c user.name=test -c user.email=test@example.invalid commit -qm all
         mkdir home; for part in '{home}'/{{registry,config.toml}}; do [ ! -e \"$part\" ] || ln -s \"$part\" home; done",
        workspace = workspace().display(),
        home = home.display()
    );
    shell(dir, &prepare).await.unwrap();

    let crates = PROGRAMS.iter().map(|program| (*program, std::slice::from_ref(program)));
    for (name, programs) in crates.chain([("raft-dm", &PROGRAMS[..])]) {
        // Asked for a program that the crate has not, cargo resolves the lock file and lists those that it has.
        let install = format!(
            "CARGO_HOME=$PWD/home CARGO_TARGET_DIR=$PWD/target \
             cargo install --color never --locked --git file://$PWD/repository {name} --bin none"
        );
        let said = shell(dir, &install).await.unwrap_err().to_string();
        let listed = said.split_once("available bin targets:").unwrap_or_else(|| panic!("{said}")).1;
        assert_eq!(listed.split_whitespace().collect::<Vec<_>>(), programs, "{said}");
    }
}
