//! `dmctl binlog show`, `skip`, `overwrite`, `replace` and `inject` between real servers, with restricted accounts.

mod audit;
mod incident;
mod overwrite;
mod random_statements;
mod secrets_in_output;
mod skip;
mod statement_sessions;
mod statements;
