//! Shares the compiled name patterns of online schema changes between the tasks of a worker.
use std::collections::VecDeque;

use dm_schema::{FilterError, OnlineNames};
use parking_lot::Mutex;

/// A small cache is enough, because most tasks have the default patterns.
const MAX_CACHED: usize = 8;

struct CompiledPatterns {
    shadow: Vec<String>,
    trash: Vec<String>,
    names: OnlineNames,
}

/// Like [`OnlineNames::new`], but reuses recent results. A starting task builds the rules of every other task on its
/// target, and would spend most of that time on these patterns.
pub(super) fn compile_online_names(shadow: &[String], trash: &[String]) -> Result<OnlineNames, FilterError> {
    static CACHE: Mutex<VecDeque<CompiledPatterns>> = Mutex::new(VecDeque::new());
    if let Some(cached) = CACHE.lock().iter().find(|cached| cached.shadow == shadow && cached.trash == trash)
    {
        return Ok(cached.names.clone());
    }

    let names = OnlineNames::new(shadow, trash)?;
    let mut cache = CACHE.lock();
    cache.push_front(CompiledPatterns {
        shadow: shadow.to_vec(),
        trash: trash.to_vec(),
        names: names.clone(),
    });
    cache.truncate(MAX_CACHED);
    Ok(names)
}
