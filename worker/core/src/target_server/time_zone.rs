//! The time zone in which columns that exist only on the target evaluate CURRENT_TIMESTAMP.
use dm_proto::error::{Code, Scope};
use dm_schema::quote_string;
use dm_worker_db::{
    connection::BatchQuery as _,
    failure::{Failure, from_mysql},
};

use super::TargetCatalog;

impl TargetCatalog {
    /// Returns the time zone that the task configures, or else the target's global time zone. Fails if the
    /// target does not know the zone.
    pub async fn resolve_time_zone(&self, configured: Option<&str>) -> Result<String, Failure> {
        let message = "cannot read the time zone of the target";
        let work = async {
            let failed = |e: mysql_async::Error| from_mysql(&e, Scope::Downstream, message);
            let mut connection = self.connection.clone();
            let zone = match configured {
                Some(zone) => Some(zone.to_owned()),
                None => {
                    connection.query_rows("SELECT @@GLOBAL.time_zone".to_owned()).await.map_err(failed)?.pop()
                }
            };
            let zone = zone.unwrap_or_else(|| "SYSTEM".to_owned());

            let sql = format!(
                "SELECT CONVERT_TZ('2020-01-01 00:00:00', '+00:00', {}) IS NOT NULL",
                quote_string(&zone)
            );
            let known: Option<bool> = connection.query_rows(sql).await.map_err(failed)?.pop();
            if known == Some(true) { Ok(zone) } else { Err(unknown_time_zone_failure(&zone)) }
        };
        super::target_catalog::QUERY_TIMEOUT.run(message, work).await
    }
}

fn unknown_time_zone_failure(zone: &str) -> Failure {
    let message = format!(
        "the target does not know time zone `{zone}`, which is needed for DEFAULT CURRENT_TIMESTAMP in \
         columns that exist only on the target"
    );
    Failure::new(Code::TimezoneInvalid, message).scope(Scope::Downstream).workaround(
        "Load the time zone tables on the target (`mysql_tzinfo_to_sql /usr/share/zoneinfo | mysql \
         mysql`), or set `timezone` in the task file to an offset such as `+08:00`. Then run \
         `resume-task`.",
    )
}
