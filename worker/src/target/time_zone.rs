//! In which time zone columns of the target's own get the present time.
use dm_proto::error::{Code, Scope};
use dm_schema::quote_string;

use super::TargetDefinitions;
use crate::{
    connection::Ask as _,
    failure::{Failure, from_mysql},
};

impl TargetDefinitions {
    /// The task's, or else the target's own; refused where the target does not know its name.
    pub async fn time_zone(&self, wanted: Option<&str>) -> Result<String, Failure> {
        let doing = "ask the target for its time zone";
        let work = async {
            let failed = |e: mysql_async::Error| from_mysql(&e, Scope::Downstream, doing);
            let mut reading = self.reading.clone();
            let zone = match wanted {
                Some(zone) => Some(zone.to_owned()),
                None => reading.rows("SELECT @@GLOBAL.time_zone".to_owned()).await.map_err(failed)?.pop(),
            };
            let zone = zone.unwrap_or_else(|| "SYSTEM".to_owned());
            let sql = format!(
                "SELECT CONVERT_TZ('2020-01-01 00:00:00', '+00:00', {}) IS NOT NULL",
                quote_string(&zone)
            );
            let known: Option<bool> = reading.rows(sql).await.map_err(failed)?.pop();
            if known == Some(true) { Ok(zone) } else { Err(unknown(&zone)) }
        };
        super::definitions::QUERY_TIMEOUT.run(doing, work).await
    }
}

fn unknown(zone: &str) -> Failure {
    let message = format!(
        "the target does not know time zone `{zone}`, in which columns of its own get the present time (DEFAULT CURRENT_TIMESTAMP)"
    );
    Failure::new(Code::TimezoneInvalid, message).scope(Scope::Downstream).workaround(
        "Please load the names of time zones at the target (`mysql_tzinfo_to_sql /usr/share/zoneinfo | mysql mysql`), or give `timezone` in \
         the task's file as an offset such as `+08:00`; then execute `resume-task`.",
    )
}
