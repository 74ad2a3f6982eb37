//! Tests the sample configuration files, both unchanged and with all their settings uncommented.
use std::fs;

use dm_proto::config::{MasterFile, SourceConfig, TaskConfig, WorkerFile, with_tls_files};
use regex::Regex;
use schemars::{JsonSchema, schema_for};

use super::{
    command::{assert_contains_all, run_shell},
    workspace_dir,
};

/// Returns `sample` unchanged, and with its settings uncommented. A setting follows its `#` directly, and
/// prose follows a space.
fn original_and_uncommented(sample: &str) -> [String; 2] {
    [sample.to_owned(), Regex::new(r"(?m)^( *)#(\S)").unwrap().replace_all(sample, "$1$2").into_owned()]
}

/// Asserts that `sample` shows every key of `T`, except for those that are ignored, rejected or deprecated.
fn assert_shows_every_key<T: JsonSchema>(sample: &str) {
    let schema = schema_for!(T).to_value();
    for (key, about) in schema["properties"].as_object().unwrap() {
        let about = about["description"].as_str().unwrap();
        let obsolete = ["No effect", "Refused", "Legacy"].iter().any(|word| about.starts_with(word));
        let shown = Regex::new(&format!(r"(?m)^#?({key} =|\[{key}\])")).unwrap().is_match(sample);
        assert_eq!(shown, !obsolete, "{key} in the sample of {}", T::schema_name());
    }
}

mod smoke {
    use super::*;

    #[test]
    fn master_and_worker_samples_are_valid_and_complete() {
        let [plain, full] = original_and_uncommented(MasterFile::SAMPLE)
            .map(|text| MasterFile::parse(&text).unwrap().validate().unwrap());
        assert!(plain.tls.is_none() && full.tls.is_some() && full.initial_cluster.len() == 3);
        // The defaults that the sample shows must be the real defaults.
        assert_eq!(
            (plain.heartbeat_interval, plain.master_loss_grace, plain.balance_after, plain.rpc_timeout),
            (full.heartbeat_interval, full.master_loss_grace, full.balance_after, full.rpc_timeout)
        );
        assert_shows_every_key::<MasterFile>(MasterFile::SAMPLE);

        let [plain, full] = original_and_uncommented(WorkerFile::SAMPLE)
            .map(|text| WorkerFile::parse(&text).unwrap().validate().unwrap());
        assert!(plain.tls.is_none() && full.tls.is_some());
        assert_eq!(plain.spool_limit_bytes, full.spool_limit_bytes);
        assert_shows_every_key::<WorkerFile>(WorkerFile::SAMPLE);
    }

    #[tokio::test]
    async fn programs_print_their_samples_and_settings() -> anyhow::Result<()> {
        let dir = dm_tests::bin_dir()?;
        for (program, sample) in [("dm-master", MasterFile::SAMPLE), ("dm-worker", WorkerFile::SAMPLE)] {
            assert_eq!(
                run_shell(&dir, &format!("./{program} --print-sample-config")).await?.trim(),
                sample.trim()
            );
        }
        let settings = run_shell(
            &dir,
            "./dm-worker --print-config --worker-addr 127.0.0.1:2 --join 127.0.0.1:1 --log-level warn",
        )
        .await?;
        assert_contains_all(&settings, &["127.0.0.1:1", "warn"]);
        SourceConfig::parse(&run_shell(&dir, "./dmctl operate-source --print-sample-config").await?)?;
        Ok(())
    }

    #[test]
    fn source_and_task_samples_are_valid() {
        let read = |file: &str| fs::read_to_string(workspace_dir().join(file)).unwrap();
        // dmctl replaces the name of a certificate file with its content, so the file must exist.
        let ca = dm_tests::Authority::new("ca").unwrap().pem;
        let scratch = dm_tests::Scratch::new("samples").unwrap();
        let file = scratch.path().join("ca.pem");
        fs::write(&file, ca).unwrap();
        for text in original_and_uncommented(&read("ctl/src/commands/sample-source.yaml")) {
            let text = text.replace("source-ca.pem", file.to_str().unwrap());
            SourceConfig::parse(&with_tls_files(&text).unwrap()).unwrap();
        }
        for file in ["deploy/samples/task.yaml", "deploy/samples/task-merge.yaml"] {
            for text in original_and_uncommented(&read(file)) {
                TaskConfig::parse(&text).unwrap_or_else(|error| panic!("{file}: {error}"));
            }
        }
    }
}
