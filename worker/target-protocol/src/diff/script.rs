//! The script of `dmctl diff --fix-sql`. It is stored in pages on the target, because it can have any size.
use super::{DiffWriter, MAX_REQUEST_BYTES};
use crate::{
    ConnectionRole, MAIN_STREAM, TargetError, TargetSpec,
    link::Link,
    literal::text_literal,
    meta::{KEY_COLUMN_OPTIONS, TABLE_OPTIONS},
    names::MetaNames,
    session,
};

/// The SQL condition that the script has not run before, that no repair or later script has superseded it, that
/// the task has applied no rows since the diff, and that no cutover has put the target in charge.
pub const SCRIPT_IS_CURRENT: &str = "@script_is_current";

/// A page's number has its section above these bits, so that the pages sort by section.
const PAGE_COUNTER_BITS: u32 = 40;

/// The parts of a script, in order. Deletions come first, because they free the values of unique keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum ScriptSection {
    Header,
    Deletes,
    Updates,
    Inserts,
    Footer,
}

impl DiffWriter {
    /// Deletes the source's script, so that copies of it have no effect. Creates the script's table if necessary.
    pub async fn delete_script(&mut self) -> Result<(), TargetError> {
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {} (`source_id` VARCHAR(191) {KEY_COLUMN_OPTIONS}, `page` BIGINT UNSIGNED NOT NULL, \
             `item` VARBINARY(600) NOT NULL, `text` LONGBLOB NOT NULL, PRIMARY KEY (`source_id`, `page`)) {TABLE_OPTIONS}",
            self.names.diff_sql
        );
        let timeout = self.spec.limits.statement;
        self.connection().await?.execute(create.as_bytes(), timeout).await?;
        self.delete_pages("TRUE").await
    }

    /// Deletes the statements that were appended under the name `item`.
    pub async fn delete_script_item(&mut self, item: &str) -> Result<(), TargetError> {
        self.delete_pages(&format!("`item` = {}", text_literal(item))).await
    }

    async fn delete_pages(&mut self, condition: &str) -> Result<(), TargetError> {
        let mut request = self.begin(None);
        let source = text_literal(&self.spec.source_id);
        request.record(
            format!("DELETE FROM {} WHERE `source_id` = {source} AND {condition}", self.names.diff_sql)
                .as_bytes(),
        );
        self.commit(request).await
    }

    /// Appends text to a section of the script.
    pub async fn append_script(
        &mut self,
        section: ScriptSection,
        item: &str,
        mut text: &str,
    ) -> Result<(), TargetError> {
        while !text.is_empty() {
            let end = (MAX_REQUEST_BYTES..text.len()).find(|at| text.is_char_boundary(*at));
            let (page, rest) = text.split_at(end.unwrap_or(text.len()));
            text = rest;

            self.script_pages += 1;
            let number = (section as u64) << PAGE_COUNTER_BITS | self.script_pages;
            let [source, item, page] = [&self.spec.source_id, item, page].map(text_literal);
            let mut request = self.begin(None);
            request.record(
                format!("INSERT INTO {} VALUES ({source}, {number}, {item}, {page})", self.names.diff_sql)
                    .as_bytes(),
            );
            self.commit(request).await?;
        }
        Ok(())
    }

    /// Returns the statement that turns strict mode off or on again in a script.
    pub fn sql_mode_statement(&self, non_strict: bool) -> String {
        session::set_mode(&self.spec.address, non_strict)
    }

    /// Adds the start and the end of the script's transaction.
    ///
    /// [`SCRIPT_IS_CURRENT`] requires that [`crate::AppliedState::row_requests`] is still `row_requests`, and that the
    /// SQL condition `unchanged` holds. Otherwise the script ends with an error.
    pub async fn finish_script(&mut self, row_requests: u64, unchanged: &str) -> Result<(), TargetError> {
        let MetaNames { lane, checkpoint, diff_sql, .. } = &self.names;
        let source = text_literal(&self.spec.source_id);
        let settings = session::writer_settings(&self.spec).join(";\n");
        let begin = self.spec.profile.begin;
        let item = self.run.to_string();
        let seal = self.seal_condition();

        let header = format!(
            "-- Written by dmctl diff. Run this script once on the target, with the mysql client.\n\
             {settings};\n{begin};\n\
             UPDATE {diff_sql} SET `item` = '' WHERE `source_id` = {source} AND `item` = '{item}';\n\
             SET {SCRIPT_IS_CURRENT} = ROW_COUNT() > 0;\n\
             -- Nothing is changed if the task has applied any rows since the diff.\n\
             SET {SCRIPT_IS_CURRENT} = {SCRIPT_IS_CURRENT} AND (SELECT COALESCE(SUM(`seq`), 0) FROM {lane} WHERE `source_id` = {source} \
             AND `stream` = {MAIN_STREAM} AND `lane` >= 0 FOR UPDATE) = {row_requests} AND {unchanged};\n\
             -- Nor is anything changed after a cutover has put this side in charge.\n\
             SET {SCRIPT_IS_CURRENT} = {SCRIPT_IS_CURRENT} AND (SELECT COUNT(*) FROM {checkpoint} WHERE {seal}) = 0;\n"
        );

        // An invalid value is the only way to raise an error with a message conditionally, outside a stored program.
        let footer = format!(
            "COMMIT;\nSET SESSION sql_mode = IF({SCRIPT_IS_CURRENT}, @@sql_mode, 'The rows of a source were not \
             changed because this script is out of date. Use dmctl diff with --repair or pause the task and write a new script.');\n"
        );

        self.append_script(ScriptSection::Header, &item, &header).await?;
        self.append_script(ScriptSection::Footer, &item, &footer).await
    }
}

/// Returns the text of the script from the page with the number `page` on, up to about 2 MiB, and the number of the
/// next page. The first page is 0, and a next page of 0 marks the end.
pub async fn read_script_page(spec: &TargetSpec, page: u64) -> Result<(String, u64), TargetError> {
    const PAGES_PER_CALL: usize = 8;
    let query = format!(
        "SELECT `page`, `text` FROM {} WHERE `source_id` = {} AND `page` >= {page} ORDER BY `page` LIMIT {PAGES_PER_CALL}",
        MetaNames::new(spec).diff_sql,
        text_literal(&spec.source_id)
    );

    let mut link = Link::open(spec, ConnectionRole::Meta).await?;
    let pages: Vec<(u64, String)> = link.rows(&query, spec.limits.statement).await?;
    link.close().await;

    let next = pages.get(PAGES_PER_CALL - 1).map_or(0, |(last, _)| last + 1);
    Ok((pages.into_iter().map(|(_, text)| text).collect(), next))
}
