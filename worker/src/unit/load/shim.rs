// SHIM
pub use crate::translation::{self as dialect, no_extract_target, translate, unfit};
use crate::{catalog::Occupancy, failure::Failure};
pub const SEQUENCES: &str =
    "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'SEQUENCE'";
#[derive(PartialEq)]
pub enum Found {
    Other,
    Rows,
}
pub async fn look(conn: &mut mysql_async::Conn, quoted: &str) -> Result<Found, Failure> {
    let query = crate::catalog::table_occupancy(conn, quoted);
    let found = super::overwrite::TARGET_SCAN_TIMEOUT.query("cannot read the table", query).await?;
    Ok(if found == Occupancy::HasRows { Found::Rows } else { Found::Other })
}
