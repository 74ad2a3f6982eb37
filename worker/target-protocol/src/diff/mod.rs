//! The writes of a diff: its progress, its repairs and its script.
//!
//! A diff has its own connection, so that it works while the task is paused and its errors do not stop the task. Only
//! the source's current epoch can claim the diff's owner row, and each later request starts by matching that row.
mod script;

use std::time::{Duration, Instant};

pub use self::script::{SCRIPT_IS_CURRENT, ScriptSection, read_script_page};
use dm_dial::error_number::GUARD_FAILED;

use crate::{
    AppliedState, Batch, ConnectionRole, MAIN_STREAM, SEAL_ROW, TargetError, TargetSpec,
    link::Link,
    literal::{self, text_literal},
    meta::{KEY_COLUMN_OPTIONS, TABLE_OPTIONS},
    meta_rows,
    names::{CONTROL_LANE, MetaNames},
    request::Request,
};

/// The server closes a writing session that is idle for twice this time.
const MAX_IDLE_TIME: Duration = Duration::from_secs(5);
/// The size of the records in one request, well below any usual `max_allowed_packet`.
const MAX_REQUEST_BYTES: usize = 256 << 10;

/// Writes to the target on behalf of one diff of one source.
///
/// After a lost connection or a timeout, a request may still be in flight. The caller must then claim again, which
/// makes the target reject that request.
pub struct DiffWriter {
    spec: TargetSpec,
    names: MetaNames,
    /// The literal in the `source_id` column of this writer's rows.
    key: String,
    /// Identifies the diff. Records of other diffs are deleted.
    run: u64,
    /// The random number that the claim has stored in the owner row.
    owner: u64,
    link: Link,
    last_used: Instant,
    max_allowed_packet: usize,
    script_pages: u64,
}

impl DiffWriter {
    /// Claims the diff's rows, creating their table if necessary, and returns the records that `run` has stored.
    /// Fails unless the lane rows have the epoch of `spec`.
    pub async fn claim(spec: TargetSpec, run: u64) -> Result<(Self, Vec<Vec<u8>>), TargetError> {
        let key = text_literal(&spec.source_id);
        Self::claim_rows(spec, key, run).await
    }

    /// Claims a separate owner row for the task's own repairs, so that they do not interrupt a user's diff.
    pub async fn claim_for_healing(spec: TargetSpec) -> Result<Self, TargetError> {
        let key = text_literal(&format!("{}#healing", spec.source_id));
        let (writer, _) = Self::claim_rows(spec, key, 0).await?;
        Ok(writer)
    }

    async fn claim_rows(
        mut spec: TargetSpec,
        key: String,
        run: u64,
    ) -> Result<(Self, Vec<Vec<u8>>), TargetError> {
        // A repair must change only the rows that it names, so foreign keys must not cascade.
        spec.foreign_key_checks = false;

        let names = MetaNames::new(&spec);
        let owner = rand::random::<u64>();
        let table = &names.diff;
        let source = &key;
        let claim = [
            format!(
                "CREATE TABLE IF NOT EXISTS {table} (`source_id` VARCHAR(191) {KEY_COLUMN_OPTIONS}, \
                 `item` VARBINARY(600) NOT NULL, `run` BIGINT UNSIGNED NOT NULL, `record` LONGBLOB NOT NULL, \
                 PRIMARY KEY (`source_id`, `item`)) {TABLE_OPTIONS}"
            ),
            spec.profile.begin.to_owned(),
            match_lanes_sql(&spec, &names, &format!("`lane` = {CONTROL_LANE}")),
            spec.profile.guard.rows(1),
            format!("DELETE FROM {table} WHERE `source_id` = {source} AND (`item` = '' OR `run` <> {run})"),
            format!("INSERT INTO {table} VALUES ({source}, '', {owner}, '')"),
            "COMMIT".to_owned(),
        ];
        let queries = [
            format!("SELECT `record` FROM {table} WHERE `source_id` = {source} AND `item` <> ''"),
            "SELECT @@max_allowed_packet".to_owned(),
        ];

        let mut link = Link::open(&spec, ConnectionRole::Meta).await?.tolerating_errors();
        let mut results = match link.query_many(&[&claim[..], &queries].concat(), spec.limits.statement).await
        {
            Err(TargetError::Sql { code: GUARD_FAILED, .. }) => {
                return Err(TargetError::Refused1242 { connection: link.role });
            }
            results => results?.skip(claim.len()),
        };

        let records = results.rows()?;
        let max_allowed_packet = results.first()?.unwrap_or(MAX_REQUEST_BYTES);
        let last_used = Instant::now();
        Ok((
            Self { spec, names, key, run, owner, link, last_used, max_allowed_packet, script_pages: 0 },
            records,
        ))
    }

    /// Returns the target's `max_allowed_packet`.
    pub fn max_allowed_packet(&self) -> usize {
        self.max_allowed_packet
    }

    /// Returns how many bytes of SQL one request should have at most.
    pub fn max_request_bytes(&self) -> usize {
        self.spec.profile.max_batch_bytes().min(self.max_allowed_packet / 2)
    }

    /// Stores records under their names, which must not be empty, in the given order. `None` deletes a record.
    pub async fn store(&mut self, records: &[(String, Option<Vec<u8>>)]) -> Result<(), TargetError> {
        let mut remaining = records;
        while !remaining.is_empty() {
            let table = &self.names.diff;
            let source = &self.key;
            let mut request = self.begin(None);
            let mut values = Vec::new();
            while let [(item, record), rest @ ..] = remaining
                && request.text.len() + values.len() < MAX_REQUEST_BYTES
            {
                remaining = rest;
                let item = text_literal(item);
                let Some(record) = record else {
                    request.record(
                        format!("DELETE FROM {table} WHERE `source_id` = {source} AND `item` = {item}")
                            .as_bytes(),
                    );
                    continue;
                };
                values.extend_from_slice(format!(",({source},{item},{},", self.run).as_bytes());
                literal::blob(&mut values, record);
                values.push(b')');
            }

            if let Some(values) = values.strip_prefix(b",") {
                let insert = format!("INSERT INTO {table} VALUES ");
                request.record(
                    &[insert.as_bytes(), values, b" ON DUPLICATE KEY UPDATE `record` = VALUES(`record`)"]
                        .concat(),
                );
            }
            self.commit(request).await?;
        }
        Ok(())
    }

    /// Returns whether a cutover has put the target in charge, or has begun to.
    pub async fn is_sealed(&mut self) -> Result<bool, TargetError> {
        let query = format!("SELECT 1 FROM {} WHERE {}", self.names.checkpoint, self.seal_condition());
        let timeout = self.spec.limits.statement;
        Ok(!self.connection().await?.rows::<u8>(&query, timeout).await?.is_empty())
    }

    fn seal_condition(&self) -> String {
        format!("`source_id` = {} AND `stream` = {SEAL_ROW}", text_literal(&self.spec.source_id))
    }

    /// Commits the statements of a repair if no lane has committed anything since `applied` was read, and the target is not
    /// sealed. Otherwise writes nothing and returns `false`. The lane rows stay locked until the commit, so no change can
    /// overtake the repair.
    pub async fn repair(&mut self, applied: &AppliedState, batch: &Batch) -> Result<bool, TargetError> {
        let mut request = self.begin(Some(applied));

        // The masters may have forgotten the switch, so check for the seal on the target. Sealing changes the lane
        // rows, which this request has locked, so sealing cannot overtake the check.
        let seal = format!(
            "UPDATE {} SET `generation` = `generation` WHERE {}",
            self.names.checkpoint,
            self.seal_condition()
        );
        request.add_fence(&seal, 0);

        let seq = rand::random();
        if let Some(marker) =
            meta_rows::origins_marker_sql(&self.spec, &self.names, CONTROL_LANE, seq, &batch.origins)
        {
            request.record(&marker);
        }
        request.add_batch(batch, &self.spec);
        match self.commit(request).await {
            Err(TargetError::Refused1242 { .. }) => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    /// Starts a request that requires this writer's claim and, if given, unchanged lane rows.
    fn begin(&self, applied: Option<&AppliedState>) -> Request {
        let mut request = Request::begin_unfenced(&self.spec);
        if let Some(AppliedState { lanes, .. }) = applied {
            let pairs: Vec<String> = lanes
                .iter()
                .map(|counter| format!("({},{})", counter.lane, counter.committed_requests))
                .collect();
            let unchanged = format!("(`lane`, `seq`) IN ({})", pairs.join(","));
            request.add_fence(&match_lanes_sql(&self.spec, &self.names, &unchanged), lanes.len() as u64);
        }

        let table = &self.names.diff;
        let source = &self.key;
        let owner = self.owner;
        let claimed = format!(
            "UPDATE {table} SET `run` = `run` WHERE `source_id` = {source} AND `item` = '' AND `run` = {owner}"
        );
        request.add_fence(&claimed, 1);
        request
    }

    /// Sends a request. If the server rejects it, rolls it back, which releases the lane rows.
    async fn commit(&mut self, request: Request) -> Result<(), TargetError> {
        let request = request.commit();
        let timeout = self.spec.limits.statement;
        let sent = self.connection().await?.send_request(&request.text, &request.infile_data, timeout).await;
        let Err(failed) = sent else { return Ok(()) };

        if matches!(failed.error, TargetError::Sql { .. }) {
            // The request may have stopped with another `sql_mode` or time zone in effect, so restore the settings.
            let reset = format!("ROLLBACK;{}", crate::session::writer_settings(&self.spec).join(";"));
            self.link.execute(reset.as_bytes(), timeout).await?;
        }
        Err(request.classify(failed, self.link.role))
    }

    /// Returns the connection, after replacing it if the server may have closed it as idle.
    async fn connection(&mut self) -> Result<&mut Link, TargetError> {
        if self.last_used.elapsed() > MAX_IDLE_TIME {
            self.link.disconnect().await;
            self.link = Link::open(&self.spec, ConnectionRole::Meta).await?.tolerating_errors();
        }
        self.last_used = Instant::now();
        Ok(&mut self.link)
    }
}

/// Returns a statement that locks and counts the lane rows of this epoch that meet `condition`, without changing them.
fn match_lanes_sql(spec: &TargetSpec, names: &MetaNames, condition: &str) -> String {
    format!(
        "UPDATE {} SET `seq` = `seq` WHERE `source_id` = {} AND `stream` = {MAIN_STREAM} AND `epoch` = {} \
         AND `cluster_id` = {} AND {condition}",
        names.lane,
        text_literal(&spec.source_id),
        spec.epoch,
        text_literal(&spec.cluster_id),
    )
}
