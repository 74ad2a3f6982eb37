//! Writes the report of a run as `report.json` and `report.html`.
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::Serialize;

use super::{
    page::page,
    report::{Report, Verdict},
};

const JSON_FILE: &str = "report.json";
const HTML_FILE: &str = "report.html";

impl Report {
    /// Writes `report.json` and `report.html` into the directory `out`, and returns the path of the HTML
    /// file.
    pub(crate) fn write(&self, out: &Path) -> Result<PathBuf> {
        #[derive(Serialize)]
        struct JsonFile<'a> {
            verdict: Verdict,
            conclusion: String,
            #[serde(flatten)]
            report: &'a Report,
        }
        let json = JsonFile { verdict: self.verdict(), conclusion: self.conclusion(), report: self };
        let json = serde_json::to_vec_pretty(&json)?;

        let path = out.join(HTML_FILE);
        std::fs::create_dir_all(out)
            .and_then(|()| std::fs::write(out.join(JSON_FILE), json))
            .and_then(|()| std::fs::write(&path, page(self)))
            .with_context(|| format!("cannot write the report to {}", out.display()))?;
        Ok(path)
    }

    /// Removes the report of an earlier run, which would pass for that of a run that fails before it writes one.
    pub(crate) fn remove_previous(out: &Path) -> Result<()> {
        for file in [JSON_FILE, HTML_FILE].map(|name| out.join(name)) {
            if file.exists() {
                std::fs::remove_file(&file)
                    .with_context(|| format!("cannot replace {}; choose another --out", file.display()))?;
            }
        }
        Ok(())
    }
}
