//! Lexer for MySQL's and MariaDB's SQL text.

mod append;
mod cursor;
mod lexer;
mod script;
mod token;

pub(crate) use append::append;
pub use cursor::Cursor;
pub(crate) use lexer::{ExecutableComment, tokens_and_comments};
pub use lexer::{LexError, resolve_executable_comments, tokenize};
pub use script::{editable_statement, mask_passwords, split_statements};
pub use token::without_set_statement;
pub use token::{Token, TokenKind};
