//! Starts the main stream and finishes the load.

use dm_failpoints::{Failpoint, hold};

use crate::{
    definitions,
    error::TargetError,
    executed::ExecutedSet,
    lane_progress::LaneProgress,
    literal,
    load_plan::MANIFEST_CHUNK_ID,
    meta_rows,
    names::CONTROL_LANE,
    request::Request,
    resume::{AddedTables, StartPoint},
    shared::{ControlLane, Shared},
    spec::{LOAD_STREAM, MAIN_STREAM, RULES_ROW},
};

impl Shared {
    /// Stores `start` as the checkpoint of a new generation, clears the progress of all lanes and deletes all
    /// DDL records, in one transaction. With `finish`, it also finishes the load. Returns the generation.
    pub(crate) async fn start_main_stream(
        &self,
        control: &mut ControlLane,
        start: StartPoint,
        finish: bool,
    ) -> Result<u64, TargetError> {
        if start.executed.mode() != self.spec.mode {
            return Err(TargetError::Misuse {
                message: "the start position and the task use different GTID modes".to_owned(),
            });
        }

        let source = literal::text_literal(&self.spec.source_id);
        let names = &self.names;
        let write_checkpoint = |request: &mut Request, generation: u64, executed: &ExecutedSet| {
            let mut checkpoint = format!(
                "REPLACE INTO {} (`source_id`, `stream`, `generation`, `executed`, `source_identity`, `position_proof`, \
                 `table_schemas`, `windows`) VALUES ({source}, {MAIN_STREAM}, {generation}, ",
                names.checkpoint
            )
            .into_bytes();
            literal::text(&mut checkpoint, &executed.to_string());
            checkpoint.extend_from_slice(b", ");
            literal::text(&mut checkpoint, &start.source_identity);
            checkpoint.extend_from_slice(b", ");
            literal::text(&mut checkpoint, &start.source_fingerprint);
            checkpoint.extend_from_slice(b", ");
            literal::blob(&mut checkpoint, &definitions::moved_placeholder(&self.spec));
            checkpoint.extend_from_slice(b", '')");
            request.record(&checkpoint);

            if !start.rules.is_empty() {
                request.record(&meta_rows::extra_row_sql(&self.spec, names, RULES_ROW, &start.rules));
            }
            definitions::write_all(request, &self.spec, names, &start.schemas, &start.windows);
            for statement in &start.extra_statements {
                request.record(statement.as_bytes());
            }
        };

        let generation = self.start_generation(control, &start.executed, finish, write_checkpoint).await?;
        self.state().windows = start.windows;
        Ok(generation)
    }

    /// Starts a new generation with another executed set and fingerprint, and keeps the rest of the checkpoint.
    pub(crate) async fn replace_executed(
        &self,
        control: &mut ControlLane,
        executed: &ExecutedSet,
        fingerprint: &str,
    ) -> Result<(), TargetError> {
        let write_checkpoint = |request: &mut Request, generation: u64, executed: &ExecutedSet| {
            let sql = format!(
                "UPDATE {} SET `generation` = {generation}, `executed` = {}, `position_proof` = {} \
                 WHERE `source_id` = {} AND `stream` = {MAIN_STREAM}",
                self.names.checkpoint,
                literal::text_literal(&executed.to_string()),
                literal::text_literal(fingerprint),
                literal::text_literal(&self.spec.source_id),
            );
            request.record_exactly(sql.as_bytes(), 1);
        };
        self.start_generation(control, executed, false, write_checkpoint).await.map(drop)
    }

    /// Clears the lanes and the DDL records in the transaction in which `write_checkpoint` stores the next
    /// generation and its executed set. Returns that generation.
    async fn start_generation(
        &self,
        control: &mut ControlLane,
        executed: &ExecutedSet,
        finish: bool,
        write_checkpoint: impl FnOnce(&mut Request, u64, &ExecutedSet),
    ) -> Result<u64, TargetError> {
        let mode = executed.mode();
        let generation = self.state().generation + 1;
        let executed = executed.with_generation(generation);

        // The control row keeps only its roster and its stamps.
        let mut control_done = LaneProgress::empty(mode, generation);
        control_done.roster.clone_from(&self.state().control_done.roster);
        control_done.is_loading = self.state().control_done.is_loading && !finish;
        control_done.has_transform = self.state().control_done.has_transform;
        if finish {
            control_done.roster.retain(|(stream, _)| *stream != LOAD_STREAM);
        }

        let source = literal::text_literal(&self.spec.source_id);
        let names = &self.names;
        let clear = format!(
            "UPDATE {} SET `generation` = {generation}, `low` = '', `done` = IF(`lane` = {CONTROL_LANE}, {}, '') \
             WHERE `source_id` = {source} AND `stream` = {MAIN_STREAM}",
            names.lane,
            literal::text_literal(&control_done.text()),
        );

        hold(Failpoint::BeforeBegin);
        self.send_control_request(control, &[], |request| {
            request.record(clear.as_bytes());
            write_checkpoint(request, generation, &executed);
            request.record(
                format!(
                    "DELETE FROM {} WHERE `source_id` = {source} AND `stream` = {MAIN_STREAM}",
                    names.ddl
                )
                .as_bytes(),
            );
            if finish {
                self.end_load(request);
            }
        })
        .await?;
        hold(Failpoint::AfterBegin);

        let mut state = self.state();
        state.generation = generation;
        state.checkpointed = executed.clone();
        state.tracker.restart(executed);
        for done in &mut state.lane_done {
            *done = LaneProgress::empty(mode, generation);
        }
        state.control_done = control_done;
        state.ddl_done.clear();
        state.has_unfinished_ddl = false;
        state.load_finished = finish;
        Ok(generation)
    }

    /// Stores the definitions and rules of added tables for the main stream, in one transaction.
    pub(crate) async fn add_tables_to_main_stream(
        &self,
        control: &mut ControlLane,
        added: AddedTables,
    ) -> Result<(), TargetError> {
        let spec = &self.spec;
        let names = &self.names;
        let mut moved =
            format!("UPDATE {} SET `windows` = '', `table_schemas` = ", names.checkpoint).into_bytes();
        literal::blob(&mut moved, &definitions::moved_placeholder(spec));
        let source = literal::text_literal(&spec.source_id);
        moved.extend_from_slice(
            format!(" WHERE `source_id` = {source} AND `stream` = {MAIN_STREAM}").as_bytes(),
        );

        hold(Failpoint::BeforeBegin);
        self.send_control_request(control, &[], |request| {
            request.record_exactly(&moved, 1);
            request.record(&meta_rows::extra_row_sql(spec, names, RULES_ROW, &added.rules));
            definitions::write_all(request, spec, names, &added.schemas, &added.windows);
        })
        .await?;
        hold(Failpoint::AfterBegin);
        self.state().windows = added.windows;
        Ok(())
    }

    /// Marks the load of a running main stream as finished, and removes the format's stamp.
    pub(crate) async fn end_online_load(&self, control: &mut ControlLane) -> Result<(), TargetError> {
        self.set_roster(LOAD_STREAM, 0);
        self.state().control_done.is_loading = false;
        self.send_control_request(control, &[], |request| self.end_load(request)).await
    }

    /// Adds the statements that mark the load as finished and delete its lane rows. They abort the request
    /// unless every chunk is done.
    fn end_load(&self, request: &mut Request) {
        let source = literal::text_literal(&self.spec.source_id);
        let names = &self.names;

        // This guard aborts the request unless every chunk is recorded as done.
        request.record(
            format!(
                "SET @dm = (SELECT 1 UNION ALL SELECT 2 FROM {} WHERE `source_id` = {source} AND `chunk` >= 0 AND \
                 `state` <> 'done')",
                names.load
            )
            .as_bytes(),
        );
        request.record_exactly(
            format!(
                "UPDATE {} SET `state` = 'finished' WHERE `source_id` = {source} AND `chunk` = {MANIFEST_CHUNK_ID}",
                names.load
            )
            .as_bytes(),
            1,
        );
        request.record(
            format!("DELETE FROM {} WHERE `source_id` = {source} AND `stream` = {LOAD_STREAM}", names.lane)
                .as_bytes(),
        );
    }
}
