//! `config`, `encrypt` and `decrypt`.
use crate::{dmctl, dmctl_with, fake::FakeMaster, write_file};
use std::os::unix::fs::PermissionsExt;

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_is_printed_or_written_into_a_file() {
    let address = FakeMaster::default().serve().await.to_string();
    let run = dmctl_with(&["config", "task", "t"], Some(&address), "").await;
    assert_eq!(run.out, "{\n    \"result\": true,\n    \"msg\": \"\",\n    \"cfg\": \"name: t\\n\"\n}\n");
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("t.yaml");
    let run =
        dmctl_with(&["config", "task", "t", "--path", path.to_str().unwrap()], Some(&address), "").await;
    assert!(run.out.contains("t.yaml succeed") && run.out.contains("\"cfg\": \"\""), "{}", run.out);
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "name: t\n");
    let legacy = dir.path().join("legacy.yaml");
    dmctl_with(&["get-config", "task", "t", "--file", legacy.to_str().unwrap()], Some(&address), "").await;
    assert_eq!(std::fs::read_to_string(&legacy).unwrap(), "name: t\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn configurations_are_exported_and_imported() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let dir = tempfile::tempdir().unwrap();
    let export_dir = dir.path().join("kept");
    let path = export_dir.to_str().unwrap();
    let run = dmctl_with(&["config", "export", "--dir", path], Some(&address), "").await;
    assert_eq!((run.code, run.out), (0, format!("export configs to directory `{path}` succeed\n")));
    assert_eq!(std::fs::read_to_string(export_dir.join("tasks/t1.yaml")).unwrap(), "name: t1\n");
    // A slash in a task name must not create a directory.
    assert!(export_dir.join("tasks/shop%2Feu.yaml").exists());
    *master.without_key.lock() = true;
    let run = dmctl_with(&["config", "export", "-p", path], Some(&address), "").await;
    assert!(
        run.code == 0
            && run.out.contains("[warn] 1 files have ******")
            && run.out.contains("--with-passwords"),
        "{}",
        run.out
    );
    let file = export_dir.join("sources/s1.yaml");
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
    let run = dmctl_with(&["config", "export", "-p", path, "--with-passwords"], Some(&address), "").await;
    assert_eq!((run.code, run.out), (0, format!("export configs to directory `{path}` succeed\n")));
    *master.without_key.lock() = false;
    let mode = |path: &std::path::Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&file), mode(&export_dir.join("sources"))), (0o600, 0o700));
    // A task that was removed after an earlier export must not be imported.
    let stopped = export_dir.join("tasks/t0.yaml");
    std::fs::write(&stopped, "name: t0\n").unwrap();
    let run = dmctl_with(&["config", "export", "-p", path], Some(&address), "").await;
    assert!(run.code == 0 && run.out.contains("t0.yaml.old"), "{} {}", run.out, run.err);
    assert!(!stopped.exists() && export_dir.join("tasks/t0.yaml.old").exists());
    master.calls.lock().clear();
    let run = dmctl_with(&["config", "import", "-p", path], Some(&address), "").await;
    assert!(run.code == 0 && run.out.ends_with("succeed\n"), "{} {}", run.out, run.err);
    let start = "start [] remove=false adopt=false ";
    assert_eq!(master.calls(), ["StartSource 1 [] ", start, start]);
    // The task fails for one source although the overall result is true.
    std::fs::write(export_dir.join("tasks/a-broken.yaml"), "name: broken\n").unwrap();
    let run = dmctl_with(&["config", "import", "-p", path], Some(&address), "").await;
    assert_eq!(run.code, 1, "{}", run.out);
    for part in ["a-broken.yaml: Error: mysql-replica-01: no disk", "t1.yaml: done"] {
        assert!(run.err.contains(part), "{part}: {}", run.err);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_of_a_later_version_is_neither_imported_nor_overwritten() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    assert_eq!(dmctl_with(&["config", "export", "-p", path], Some(&address), "").await.code, 0);
    let (format, task) = (dir.path().join("format.json"), dir.path().join("tasks/t1.yaml"));
    assert_eq!(std::fs::read_to_string(&format).unwrap(), "{\"format\": 1}\n");
    std::fs::write(&task, "later").unwrap();
    master.calls.lock().clear();
    for (text, words) in [
        (r#"{"format": 2, "more": []}"#, "written by a later version: run that one"),
        ("{", "contains no format version"),
    ] {
        std::fs::write(&format, text).unwrap();
        for verb in ["import", "export"] {
            let run = dmctl_with(&["config", verb, "-p", path], Some(&address), "").await;
            assert!(run.code == 1 && run.err.contains(words), "{verb}: {} {}", run.out, run.err);
        }
    }
    assert!(master.calls().is_empty());
    assert_eq!(std::fs::read_to_string(&task).unwrap(), "later");
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_are_encrypted_by_a_master_or_with_its_key() {
    let address = FakeMaster::default().serve().await.to_string();
    let run = dmctl_with(&["encrypt", "abc"], Some(&address), "").await;
    assert_eq!((run.code, run.out.as_str()), (0, "<abc>\n"));
    let run = dmctl_with(&["encrypt", "no key"], Some(&address), "").await;
    assert!(run.code == 1 && run.err.contains("not initialized"), "{}", run.err);
    let dir = tempfile::tempdir().unwrap();
    let key = write_file(&dir, "key", &"0f".repeat(32));
    let run = dmctl(&["encrypt", "abc", "--secret-key-path", &key]).await;
    assert!(run.code == 0 && !run.out.contains("abc"), "{} {}", run.out, run.err);
    let back = dmctl(&["decrypt", run.out.trim(), "--secret-key-path", &key]).await;
    assert_eq!((back.code, back.out.as_str()), (0, "abc\n"));
    for words in [vec!["decrypt", "abc", "--secret-key-path", &key], vec!["decrypt", run.out.trim()]] {
        assert_eq!(dmctl(&words).await.code, 1, "{words:?}");
    }
}
