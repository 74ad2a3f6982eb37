//! Table definitions, with the detail that is needed to decode and apply row events.

mod alter;
mod alter_columns;
mod alter_keys;
mod at_target;
mod column;
mod column_parser;
mod create;
mod definitions;
mod diff;
mod error;
mod foreign;
mod key;
mod key_parser;
mod logged;
mod pieces;
mod print;
mod shown;
mod string_size;
mod table;
#[cfg(test)]
mod tests;
mod timestamps;
mod type_names;
mod types;
mod types_parser;
mod utf8;
mod verify;
mod wording;

pub(crate) use column::same_name;
pub use column::{Column, Generated};
pub(crate) use definitions::definitions;
pub use diff::{ColumnAttribute, Difference, TableOption};
pub use error::ModelError;
pub use key::{ForeignKey, Key, KeyPart};
pub use logged::create_from_events;
pub use print::on_one_line;
pub use shown::shown;
pub use table::{TableDefaults, TableModel};
pub use timestamps::open_timestamps;
pub use type_names::plain_types;
pub use types::{ColumnType, TypeKind};
pub use utf8::utf8_names;
pub use wording::Wording;
