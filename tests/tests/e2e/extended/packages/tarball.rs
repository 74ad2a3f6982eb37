//! Runs the programs of the tarball on an older Linux than the one that built them.
use std::fs;

use dm_tests::{Network, Scratch, cache_dir, call_http, wait_until};
use serde_json::Value;

use super::dist::Dist;
use crate::install::{
    PROGRAMS, TIMEOUT,
    command::{assert_contains_all, isolated_program, run_shell},
    workspace_dir,
};

#[tokio::test(flavor = "multi_thread")]
async fn the_programs_are_static_and_resolve_names_on_an_older_debian() {
    let dist = Dist::from_env();
    assert_eq!(run_shell(&dist.0, "sha256sum --check SHA256SUMS").await.unwrap().matches(": OK").count(), 4);
    let scratch = Scratch::new("tarball").unwrap();
    let dir = scratch.path();
    let unpack = format!("mkdir -p upper/{{opt,etc}} work root; tar xzf '{}'", dist.tarball().display());
    run_shell(dir, &format!("{unpack} --strip-components 1 -C upper/opt")).await.unwrap();
    for program in PROGRAMS {
        let parts =
            format!("readelf --wide --program-headers --section-headers --dynamic upper/opt/bin/{program}");
        let parts = run_shell(dir, &parts).await.unwrap();
        assert_contains_all(&parts, &[".text"]);
        assert!(!["INTERP", "NEEDED", ".symtab", ".debug_line"].iter().any(|p| parts.contains(p)), "{parts}");
    }
    let share = dir.join("upper/opt/share");
    assert!(share.join("doc/raft-dm/html/docs/tutorial.html").is_file(), "the manual's site is missing");
    let copyright = fs::read_to_string(share.join("doc/raft-dm/copyright")).unwrap();
    assert_contains_all(&copyright, &["GNU C Library", "  sled 0.34.7: ", "==== tokio ", "==== ring "]);
    let samples = run_shell(&share, "ls raft-dm/samples").await.unwrap();
    assert_contains_all(
        &samples,
        &["dm-master.toml", "dm-worker.toml", "source.yaml", "task.yaml", "task-merge.yaml"],
    );
    assert_eq!(share.join("raft-dm/monitoring").exists(), workspace_dir().join("deploy/monitoring").exists());

    // The root is Debian 11 with glibc 2.31. A program that follows this nsswitch.conf cannot resolve any
    // name.
    let network = Network::start(1, 0).await.unwrap();
    let address = network.address("m1").unwrap();
    fs::write(dir.join("upper/etc/hosts"), format!("{address} old\n")).unwrap();
    fs::write(dir.join("upper/etc/nsswitch.conf"), "hosts: mdns4_minimal [UNAVAIL=return] files dns\n")
        .unwrap();
    let script = format!(
        "cd '{}'; mount -t overlay overlay -o 'lowerdir={},upperdir=upper,workdir=work' root
         mount -t proc proc root/proc
         if chroot root getent hosts old; then exit 1; fi
         chroot root /opt/bin/dm-master --master-addr old:8261 --peer-urls http://old:8291 &
         chroot root /opt/bin/dm-worker --worker-addr old:8262 --join old:8261 &
         until chroot root /opt/bin/dmctl --master-addr old:8261 list-member --worker | grep free; do sleep 0.2; done
         touch listed; wait",
        dir.display(),
        cache_dir().join("mariadb-10.5-root").display()
    );
    let _running = isolated_program(&network, "m1")
        .unwrap()
        .args(["sh", "-ec", &script])
        .output_to(dir.join("log"))
        .start()
        .unwrap();
    wait_until(TIMEOUT, "dmctl to list the worker", async || Ok(dir.join("listed").exists())).await.unwrap();
    let status = call_http(&format!("{address}:8261"), "GET", "/status", &Value::Null).await.unwrap();
    assert_eq!(status.0, 200);
}

/// A job of an LDAP user can lack `HOME`. The modules that the machine's nsswitch.conf names would crash a static program.
#[tokio::test]
async fn dmctl_loads_no_library_to_find_the_home_of_an_unknown_user() {
    let scratch = Scratch::new("home").unwrap();
    let script = format!(
        "tar xzf '{}' --strip-components 1; chmod a+rx .; echo 'passwd: files systemd' > nsswitch.conf
         unshare --mount sh -ec 'mount --bind nsswitch.conf /etc/nsswitch.conf
             ! strace --follow-forks --trace=execve,openat --output=calls setpriv --reuid 54321 --regid 54321 --clear-groups \
                 env -i bin/dmctl migrate mysql://dm@127.0.0.1:1/shop mysql://dm@127.0.0.1:2'
         sed -n '/execve(\"bin.dmctl/,$p' calls",
        Dist::from_env().tarball().display()
    );

    let output = run_shell(scratch.path(), &script).await.unwrap();
    assert_contains_all(&output, &["/etc/passwd", "--data-dir"]);
    let loads_library = output.lines().any(|call| call.contains("openat(") && call.contains(".so"));
    assert!(!loads_library, "{output}");
}
