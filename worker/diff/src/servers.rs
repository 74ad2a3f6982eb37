//! The servers that one diff reads, and the limits on reading them.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    error::Scope,
};
use dm_target::TargetSpec;
use dm_worker_core::{
    context::{SubtaskContext, target_spec},
    rules::Rules,
};
use dm_worker_db::failure::Failure;
use dm_worker_scan::Throttle;
use futures::future::try_join_all;

use super::{
    error::TableResult,
    session::{Server, Session},
};

/// A source of the task. The task's other sources are read only for merged tables.
pub(crate) struct Source {
    pub config: Arc<SourceConfig>,
    pub subtask: SubtaskConfig,
    pub rules: Rules,
    pub server: Server,
    /// Names this source's rows in the meta schema.
    pub meta: TargetSpec,
}

impl Source {
    fn new(
        context: &SubtaskContext,
        config: Arc<SourceConfig>,
        subtask: SubtaskConfig,
    ) -> Result<Self, Failure> {
        let mut meta = target_spec(context);
        meta.source_id.clone_from(&config.source_id);
        let server =
            Server::new(config.from.clone(), Scope::Upstream, format!("source {}", config.source_id));
        Ok(Self { rules: Rules::new(&subtask)?, config, subtask, server, meta })
    }
}

/// The target and the sources of a task.
pub(crate) struct Servers {
    pub context: SubtaskContext,
    pub target: Server,
    /// The sources, sorted by id so that all workers agree on their order.
    pub sources: Vec<Source>,
    /// The index of this subtask's source.
    pub own: usize,
    /// The id and the rules of each source in the task file whose address is unknown.
    pub unknown_sources: Vec<(String, Rules)>,
    pub throttle: Throttle,
}

impl Servers {
    /// Creates the handles without connecting. `source_files` has the configurations of the task's other sources.
    pub(crate) fn new(
        context: &SubtaskContext,
        source_files: &BTreeMap<String, String>,
    ) -> Result<Self, Failure> {
        let mut sources =
            vec![Source::new(context, Arc::clone(&context.source), (*context.subtask).clone())?];
        let mut unknown_sources = Vec::new();
        for other in &context.other_subtasks {
            let Some(file) = source_files.get(&other.source_id) else {
                unknown_sources.push((other.source_id.clone(), Rules::new(other)?));
                continue;
            };
            let config = Arc::new(SourceConfig::parse(file)?);
            let subtask = other.clone().with_source(&config);
            sources.push(Source::new(context, config, subtask)?);
        }

        sources.sort_by(|a, b| a.config.source_id.cmp(&b.config.source_id));
        Ok(Self {
            target: Server::new(context.subtask.target.clone(), Scope::Downstream, "the target".to_owned()),
            own: sources.partition_point(|source| source.config.source_id < context.source_id),
            sources,
            unknown_sources,
            throttle: Throttle::new(context),
            context: context.clone(),
        })
    }

    /// Returns the source with this index, or the target for `None`.
    pub(crate) fn server(&self, source: Option<usize>) -> &Server {
        source.map_or(&self.target, |index| &self.sources[index].server)
    }

    /// Returns a connection to the target and to each of the sources with these indexes.
    pub(crate) async fn sessions(&self, sources: &[usize]) -> Result<Sessions<'_>, Failure> {
        let opening: Vec<_> = sources.iter().map(|index| self.sources[*index].server.session()).collect();
        let (target, opened) = tokio::try_join!(self.target.session(), try_join_all(opening))?;
        Ok(Sessions { target, sources: sources.iter().copied().zip(opened).collect() })
    }
}

/// The connections on which one chunk is read.
pub(crate) struct Sessions<'a> {
    pub target: Session<'a>,
    /// The connections to the sources, by their index in [`Servers::sources`].
    pub sources: BTreeMap<usize, Session<'a>>,
}

impl<'a> Sessions<'a> {
    /// Returns each connection with the index of its source, or with `None` for the target.
    pub(crate) fn all(&mut self) -> Vec<(Option<usize>, &mut Session<'a>)> {
        let sources = self.sources.iter_mut().map(|(index, session)| (Some(*index), session));
        sources.chain([(None, &mut self.target)]).collect()
    }

    /// Closes the open snapshots, and returns the connections for reuse.
    pub(crate) async fn close(mut self) -> TableResult<()> {
        let closing: Vec<_> = self.all().into_iter().map(|(_, session)| session.end_snapshot()).collect();
        try_join_all(closing).await.map(drop)
    }
}
