//! The desired state of a source's relay log.
use std::sync::Arc;

use dm_proto::{
    config::SourceConfig,
    error::Error,
    worker::{BoundSource, Stage},
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DesiredRelay {
    config: Arc<str>,
    /// `None` means that the source's configuration decides.
    stage: Option<Stage>,
    pub resume_serial: u64,
}

impl DesiredRelay {
    pub(crate) fn from_bound_source(source: &BoundSource) -> Self {
        let relay = source.relay.unwrap_or_default();
        Self {
            config: source.config.as_str().into(),
            stage: source.relay.map(|r| r.desired()),
            resume_serial: relay.resume_serial,
        }
    }

    pub(crate) fn config(&self) -> &str {
        &self.config
    }

    /// Parses the source's configuration and returns it with the effective stage of the relay log.
    pub(crate) fn resolve(&self) -> Result<(Stage, Arc<SourceConfig>), Error> {
        let source = SourceConfig::parse(&self.config)?;
        let configured = if source.relay.enable { Stage::Running } else { Stage::Stopped };
        Ok((self.stage.unwrap_or(configured), Arc::new(source)))
    }
}
