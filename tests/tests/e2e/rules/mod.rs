//! Tasks whose target already has rows or other column types, or whose tables have misleading names.

mod binlog_schema;
mod duplicates;
mod lookalikes;
mod task;
