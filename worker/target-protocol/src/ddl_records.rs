//! The statements that store the intent record and the done record of a DDL statement.

use crate::{
    ddl::DdlRecord,
    error::TargetError,
    literal::{self, text_literal},
    meta_rows::{definitions_text, origins_marker_sql, session_text},
    names::CONTROL_LANE,
    request::Request,
    shared::Shared,
    spec::MAIN_STREAM,
};

impl Shared {
    /// Returns the statements of the control request that announces `record`, when the control lane is at `seq`. They
    /// also write the statement's origins (see [`crate::Batch::origins`]) to the target's binlog.
    pub(crate) fn intent_statements(&self, record: &DdlRecord, seq: u64) -> Vec<Vec<u8>> {
        if self.spec.breaks_intent() {
            return Vec::new();
        }

        let origins = record.txn.as_ref().and_then(|txn| self.state().ddl_origins.get(txn).cloned());
        let mut statements = vec![self.intent_sql(record)];
        statements.extend(origins_marker_sql(
            &self.spec,
            &self.names,
            CONTROL_LANE,
            seq,
            &origins.unwrap_or_default(),
        ));
        statements
    }

    /// Adds the statement that marks the intent record as done, or deletes it for DDL of the load.
    pub(crate) fn add_done_record(&self, request: &mut Request, record: &DdlRecord) {
        let intent = self.intent_condition(record);
        let sql = if record.txn.is_some() {
            format!("UPDATE {} SET `state` = 'done' WHERE {intent}", self.names.ddl)
        } else {
            format!("DELETE FROM {} WHERE {intent}", self.names.ddl)
        };
        let records = if self.spec.breaks_intent() { 0 } else { 1 };
        request.record_exactly(sql.as_bytes(), records);
    }

    /// Commits the done record. The last statement also records its transaction as applied.
    pub(crate) async fn record_ddl_done(&self, record: &DdlRecord) -> Result<(), TargetError> {
        let mut applied = Vec::new();
        if record.last && !self.spec.breaks_ddl_set() {
            applied.extend(&record.txn);
        }
        self.with_control_lane(async |shared, control| {
            shared
                .send_control_request(control, &applied, |request| shared.add_done_record(request, record))
                .await
        })
        .await?;

        if let Some(txn) = &record.txn {
            self.state().ddl_done.push((txn.clone(), record.txn_text.clone()));
        }
        Ok(())
    }

    /// Returns the WHERE condition that matches the row of `record` while its state is `intent`.
    pub(crate) fn intent_condition(&self, record: &DdlRecord) -> String {
        format!(
            "`source_id` = {} AND `stream` = {MAIN_STREAM} AND `txn` = {} AND `ordinal` = {} AND `state` = 'intent'",
            text_literal(&self.spec.source_id),
            text_literal(&record.txn_text),
            record.ordinal
        )
    }

    /// Returns the INSERT that stores `record` in state `intent`.
    fn intent_sql(&self, record: &DdlRecord) -> Vec<u8> {
        let mut sql = format!(
            "INSERT INTO {} (`source_id`, `stream`, `txn`, `ordinal`, `last`, `hash`, `class`, `state`, `sql_text`, \
             `session`, `definitions`) VALUES ({}, {MAIN_STREAM}, {}, {}, {}, {}, '{}', 'intent', ",
            self.names.ddl,
            text_literal(&self.spec.source_id),
            text_literal(&record.txn_text),
            record.ordinal,
            u8::from(record.last),
            record.hash,
            record.class.as_str(),
        )
        .into_bytes();
        literal::blob(&mut sql, &record.sql);
        sql.extend_from_slice(b", ");
        literal::text(&mut sql, &session_text(record));
        sql.extend_from_slice(b", ");
        literal::text(&mut sql, &definitions_text(&record.before));
        sql.push(b')');
        sql
    }
}
