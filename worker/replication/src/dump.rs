//! Requests the binlog stream: sets session variables, registers as a replica and sends the dump command.

use dm_binlog::{BinlogPosition, FIRST_EVENT_POS, Flavor, GtidSet};

use crate::config::{ReplicationConfig, StartAt};
use crate::connection::Connection;
use crate::error::{ReplicationError, ReplicationErrorKind};

const COM_BINLOG_DUMP: u8 = 0x12;
const COM_REGISTER_SLAVE: u8 = 0x15;
const COM_BINLOG_DUMP_GTID: u8 = 0x1E;
/// The MariaDB flag that requests ANNOTATE_ROWS events. Without them the stream has gaps.
const SEND_ANNOTATE_ROWS: u16 = 0x2;
/// The MySQL flag that announces a GTID set in the command.
const THROUGH_GTID: u16 = 0x4;

/// Sets the replica's session variables, registers it and sends the dump command. The source then starts to
/// send events.
pub(crate) async fn request_binlog(
    conn: &mut Connection,
    config: &ReplicationConfig,
) -> Result<(), ReplicationError> {
    let command = dump_command(config)?;
    for sql in session_statements(config) {
        conn.query(&sql).await?;
    }
    conn.simple_command(&register_command(config)).await?;
    conn.packets.send_command(&command, config.connect_timeout).await
}

/// Returns the `SET` statements that a replica runs before the dump command. They set the old and the new
/// name of each variable; a server reads one and ignores the other.
fn session_statements(config: &ReplicationConfig) -> Vec<String> {
    let period = config.heartbeat.as_nanos();
    // The UUID depends only on the server id, so that a new connection with that id replaces the old one on
    // the server.
    let uuid = format!("72616674-646d-4000-8000-{:012x}", config.server_id);
    let mut sql = vec![
        "SET @master_binlog_checksum=@@global.binlog_checksum, @source_binlog_checksum=@@global.binlog_checksum"
            .to_owned(),
        format!("SET @master_heartbeat_period={period}, @source_heartbeat_period={period}"),
        format!("SET @slave_uuid='{uuid}', @replica_uuid='{uuid}'"),
    ];

    if config.flavor == Flavor::MariaDb {
        // Capability 4 declares support for MariaDB's GTID events, which the server would otherwise rewrite.
        sql.push("SET @mariadb_slave_capability=4".to_owned());
        if let StartAt::Gtid(set) = &config.start {
            sql.push(format!("SET @slave_connect_state='{set}'"));
            sql.push("SET @slave_gtid_strict_mode=1, @slave_gtid_ignore_duplicates=0".to_owned());
        }
    }
    sql
}

/// Builds the `COM_REGISTER_SLAVE` command.
fn register_command(config: &ReplicationConfig) -> Vec<u8> {
    let mut out = vec![COM_REGISTER_SLAVE];
    out.extend_from_slice(&config.server_id.to_le_bytes());
    // The host, user and password for `SHOW REPLICAS` are empty, length-prefixed strings.
    out.extend_from_slice(&[0, 0, 0]);
    // Port, rank, source id.
    out.extend_from_slice(&[0; 2 + 4 + 4]);
    out
}

/// Builds the binlog dump command for `config.start`. Fails for an offset beyond 4 GiB or a GTID set of the
/// wrong flavor.
fn dump_command(config: &ReplicationConfig) -> Result<Vec<u8>, ReplicationError> {
    let flags = if config.flavor == Flavor::MariaDb { SEND_ANNOTATE_ROWS } else { 0 };
    match &config.start {
        StartAt::Position(BinlogPosition { file, pos }) => {
            let pos = u32::try_from(*pos).map_err(|_| {
                ReplicationError::new(
                    ReplicationErrorKind::Unsupported,
                    format!("cannot start replication at position {pos} of binlog file {file}: positions beyond 4 \
                     GiB require GTID mode"),
                )
            })?;
            Ok(position_dump_command(config, flags, file, pos))
        }
        StartAt::Gtid(set) if set.flavor() != config.flavor => Err(ReplicationError::new(
            ReplicationErrorKind::WrongFlavor,
            format!(
                "cannot start replication from a {} GTID set: the source's flavor is {}",
                set.flavor(),
                config.flavor
            ),
        )),
        // MariaDB reads the GTID position from `@slave_connect_state`.
        StartAt::Gtid(GtidSet::MariaDb(_)) => {
            let no_file = "";
            Ok(position_dump_command(config, flags, no_file, FIRST_EVENT_POS as u32))
        }
        StartAt::Gtid(GtidSet::MySql(set)) => {
            let mut out = vec![COM_BINLOG_DUMP_GTID];
            out.extend_from_slice(&THROUGH_GTID.to_le_bytes());
            out.extend_from_slice(&config.server_id.to_le_bytes());
            // The file name is empty.
            out.extend_from_slice(&0u32.to_le_bytes());
            out.extend_from_slice(&FIRST_EVENT_POS.to_le_bytes());

            let mut encoded = Vec::new();
            set.encode(&mut encoded);
            out.extend_from_slice(&(encoded.len() as u32).to_le_bytes());
            out.extend_from_slice(&encoded);
            Ok(out)
        }
    }
}

/// Builds the `COM_BINLOG_DUMP` command for a file and an offset.
fn position_dump_command(config: &ReplicationConfig, flags: u16, file: &str, pos: u32) -> Vec<u8> {
    let mut out = vec![COM_BINLOG_DUMP];
    out.extend_from_slice(&pos.to_le_bytes());
    out.extend_from_slice(&flags.to_le_bytes());
    out.extend_from_slice(&config.server_id.to_le_bytes());
    out.extend_from_slice(file.as_bytes());
    out
}
