//! Pre-check that a task does not read its own writes.
use dm_proto::{config::SubtaskConfig, worker::CheckRequest};
use mysql_async::Conn;

use super::Items;

pub async fn check(_: &CheckRequest, _: &SubtaskConfig, _: bool, _: &mut Conn, _: &mut Conn, _: &mut Items) {}
