//! A notification program that records its events.

use std::{fs, os::unix::fs::PermissionsExt};

use anyhow::{Result, ensure};
use dm_tests::{Scratch, wait_until_value};
use serde_json::Value as Json;

use crate::migrate::user::{SECRET, TIMEOUT};

/// The value of a row that appears in a server's error. No event may contain it.
pub(super) const ROW_VALUE: &str = "ann@example.com";

pub(super) struct Recorder(Scratch);

impl Recorder {
    /// Creates a program that records its input and its environment, and then runs `last_command`.
    pub(super) fn new(last_command: &str) -> Result<Self> {
        let recorder = Self(Scratch::new("notify")?);
        let script =
            format!("#!/bin/sh\nenv >>\"$0.env\"\necho \"$1 $(cat)\" >>\"$0.log\"\n{last_command}\n");
        fs::write(recorder.program(), script)?;
        fs::set_permissions(recorder.program(), fs::Permissions::from_mode(0o700))?;
        for extension in ["env", "log"] {
            fs::write(format!("{}.{extension}", recorder.program()), "")?;
        }
        Ok(recorder)
    }

    pub(super) fn program(&self) -> String {
        self.0.path().join("notify").display().to_string()
    }

    /// Returns a file that the program has written beside itself.
    pub(super) fn read(&self, extension: &str) -> Result<String> {
        Ok(fs::read_to_string(format!("{}.{extension}", self.program()))?)
    }

    /// Returns the events so far. Fails if the program has seen a password or a row.
    pub(super) fn events(&self) -> Result<Vec<Json>> {
        let log = self.read("log")?;
        ensure!(!log.contains(SECRET) && !log.contains(ROW_VALUE), "{log}");
        ensure!(!self.read("env")?.contains(SECRET), "the program has inherited a password");

        let mut events = Vec::new();
        for line in log.lines() {
            let (argument, input) = line.split_once(' ').unwrap_or_default();
            let event: Json = serde_json::from_str(input)?;
            ensure!(event["event"] == argument, "{line}");
            events.push(event);
        }
        Ok(events)
    }

    /// Returns the name of each event, followed by its problem for `resolved`.
    pub(super) fn names(&self) -> Result<Vec<String>> {
        Ok(self.events()?.iter().map(name).collect())
    }

    /// Waits for an event with one of the [`Self::names`], and returns the last such event.
    pub(super) async fn wait_for(&self, wanted: &str) -> Result<Json> {
        let event = wait_until_value(TIMEOUT, wanted, async || {
            Ok(self.events()?.into_iter().rfind(|event| name(event) == wanted))
        })
        .await?;
        println!("{event}");
        Ok(event)
    }
}

fn name(event: &Json) -> String {
    let field = |name: &str| event[name].as_str().unwrap_or_default();
    match field("event") {
        "resolved" => format!("resolved {}", field("problem")),
        other => other.to_owned(),
    }
}
