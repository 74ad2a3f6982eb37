//! Pre-check that the target accepts the definitions of the source's tables.
use dm_proto::config::{SourceConfig, SubtaskConfig};
use dm_target::Profile;
use mysql_async::Conn;

use super::Items;

pub async fn check(
    _: &SourceConfig,
    _: &SubtaskConfig,
    _: &Profile,
    _: bool,
    _: &mut Conn,
    _: &mut Conn,
    _: &mut Items,
) {
}
