//! How long a server keeps its binlog. Managed services ignore or reinterpret the server's variables.
use dm_dial::Query as _;
use dm_proto::error::Scope;
use dm_worker_db::{
    failure::{Failure, from_mysql},
    problem::Problem,
    server::{Provider, ServerInfo},
};
use mysql_async::{Conn, Error, Row};

const RDS_SETTING: &str = "binlog retention hours";
/// The retention that is advised, which is the maximum that RDS allows.
const ADVISED_HOURS: u64 = 168;

/// When a binlog file is purged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BinlogExpiry {
    Never,
    /// This many seconds after its last write.
    After(u64),
    /// The provider decides, and the account cannot read the setting.
    Unknown,
}

impl BinlogExpiry {
    pub(crate) async fn read(conn: &mut Conn, server: &ServerInfo) -> Result<Self, Failure> {
        if server.provider() != Some(Provider::Amazon) {
            return Ok(Self::from_variables(server));
        }

        // The account may have either SELECT on the table or EXECUTE on the procedure, so both are tried.
        for sql in ["SELECT name, value FROM mysql.rds_configuration", "CALL mysql.rds_show_configuration"] {
            let rows: Vec<Row> = match conn.query(sql).await {
                Err(Error::Server(_)) => continue,
                rows => rows.map_err(|error| {
                    from_mysql(&error, Scope::Upstream, "cannot read the binlog retention")
                })?,
            };

            let text = |row: &Row, index: usize| row.get_opt::<String, _>(index)?.ok();
            if let Some(row) = rows.iter().find(|row| text(row, 0).is_some_and(|name| name == RDS_SETTING)) {
                let hours = text(row, 1).map_or(Ok(0), |hours| hours.parse::<u32>());
                return Ok(hours.map_or(Self::Unknown, |hours| Self::After(u64::from(hours) * 3600)));
            }
        }
        Ok(Self::Unknown)
    }

    fn from_variables(server: &ServerInfo) -> Self {
        let number = |name| server.variable(name).parse::<f64>().ok().filter(|number| *number > 0.0);
        let seconds =
            number("binlog_expire_logs_seconds").or(number("expire_logs_days").map(|days| days * 86_400.0));

        match (seconds, server.provider()) {
            (None, Some(Provider::Azure)) => Self::After(0),
            (None, Some(_)) | (_, Some(Provider::Aiven)) => Self::Unknown,
            (Some(seconds), _) if server.variable("binlog_expire_logs_auto_purge") != "OFF" => {
                Self::After(seconds as u64)
            }
            _ => Self::Never,
        }
    }

    pub(crate) fn seconds(self) -> Option<u64> {
        if let Self::After(seconds) = self { Some(seconds) } else { None }
    }
}

/// Returns the instruction to keep the binlog longer, as the end of a sentence.
pub(crate) fn retention_advice(server: &ServerInfo) -> String {
    match server.provider() {
        Some(Provider::Amazon) => format!("run \"{};\" on the source", retention_statement(server)),
        Some(_) => "raise binlog_expire_logs_seconds in the service's settings of the source".to_owned(),
        None => "raise binlog_expire_logs_seconds (older servers: expire_logs_days) on the source".to_owned(),
    }
}

fn retention_statement(server: &ServerInfo) -> String {
    match server.provider() {
        Some(Provider::Amazon) => {
            format!("CALL mysql.rds_set_configuration('{RDS_SETTING}', {ADVISED_HOURS})")
        }
        _ => server.setting_statement("binlog_expire_logs_seconds", &(ADVISED_HOURS * 3600).to_string()),
    }
}

/// Returns a warning if the source purges each binlog file at once, which is the default of some services.
pub(crate) async fn check_binlog_expiry(
    conn: &mut Conn,
    server: &ServerInfo,
) -> Result<Option<Problem>, Failure> {
    if BinlogExpiry::read(conn, server).await? != BinlogExpiry::After(0) {
        return Ok(None);
    }

    let message = "the source deletes its binlog files at once, so any interruption can require a new copy";
    let advice = format!("To keep them, {}.", retention_advice(server));
    Ok(Some(
        Problem::warning("binlog_enable", message, advice)
            .with_script(Scope::Upstream, [retention_statement(server)]),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binlog_expiry_is_read_from_the_variables_of_each_version() {
        use BinlogExpiry::{After, Never, Unknown};
        for (settings, expected) in [
            ("expire_logs_days=2", After(172_800)),
            ("binlog_expire_logs_seconds=0 expire_logs_days=1", After(86_400)),
            ("binlog_expire_logs_seconds=3600 expire_logs_days=0.041667", After(3600)),
            ("binlog_expire_logs_seconds=0 expire_logs_days=0.000000", Never),
            ("binlog_expire_logs_seconds=3600 binlog_expire_logs_auto_purge=OFF", Never),
            ("binlog_expire_logs_seconds=0 azure_server_name=a", After(0)),
            ("version=5.7.44-google", Unknown),
        ] {
            assert_eq!(
                BinlogExpiry::from_variables(&ServerInfo::example(settings, &[])),
                expected,
                "{settings}"
            );
        }
    }
}
