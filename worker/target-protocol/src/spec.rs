//! The configuration of an attachment.

use std::{fmt, sync::Arc, time::Duration};

use crate::{error::TargetError, profile::Profile, txn::TxnIdMode};

/// The stream id of binlog replication.
pub const MAIN_STREAM: u32 = 0;
/// The stream id of a load from dump files. It has one lane per writer, and records its progress in the `_load` table.
pub const LOAD_STREAM: u32 = 1;
/// The `stream` value of the extra checkpoint row that holds the main stream's rules.
pub const RULES_ROW: u32 = 1000;
/// The extra checkpoint row that lists the source tables without a stored definition.
pub const TABLES_ROW: u32 = 1001;
/// The extra checkpoint row that exists if the source's previous progress was removed.
pub const META_REMOVED_ROW: u32 = 1002;
/// The checkpoint row that describes why rows on the target may be wrong.
pub(crate) const DAMAGE_ROW: u32 = 1003;
/// The checkpoint row that exists if a cutover has put the target in charge.
pub const SEAL_ROW: u32 = 1004;
/// The checkpoint row that holds the rules by which the target's tables differ from the source's.
pub const TRANSFORM_ROW: u32 = 1005;
/// The checkpoint row that identifies the server which has received rows without writing them to its binlog.
pub(crate) const UNLOGGED_COPY_ROW: u32 = 1006;

/// Where the target is and how to log in.
#[derive(Clone)]
pub struct TargetAddress {
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// User.
    pub user: String,
    /// Where the password comes from.
    pub password: dm_dial::PasswordSource,
    /// The TLS settings, or `None` for plaintext.
    pub tls: Option<dm_dial::Tls>,
    /// Whether the server may request the password in cleartext, over TLS or a Unix socket.
    pub allows_cleartext: bool,
    /// Whether the connections use the compressed protocol.
    pub compress: bool,
    /// Session variables of the task's `target-database.session`, set before ours.
    pub session: Vec<(String, String)>,
    /// The connections to this address record their requests here.
    pub activity: crate::TargetActivity,
}

impl fmt::Debug for TargetAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}:{}", self.user, self.host, self.port)
    }
}

/// The parameters of a takeover.
#[derive(Debug, Clone)]
pub struct TargetSpec {
    /// Where the target is.
    pub address: TargetAddress,
    /// Database of the meta tables, `dm_meta` unless configured.
    pub meta_schema: String,
    /// Task name: prefix of the meta tables.
    pub task: String,
    /// Source id: first part of every key.
    pub source_id: String,
    /// [`MAIN_STREAM`] or [`LOAD_STREAM`].
    pub stream: u32,
    /// Whether the lanes write the rows of a load, for which their sessions and their queue are tuned.
    pub loads: bool,
    /// Id of our cluster.
    pub cluster_id: String,
    /// The clusters that this one was recovered from. Their rows count as this cluster's.
    pub former_clusters: Vec<String>,
    /// Epoch of our binding.
    pub epoch: u64,
    /// How many lanes write rows, at least 1.
    pub lanes: u32,
    /// Allows [`crate::create_meta`] to create the tables and the control row (meta stage CREATING).
    pub may_create: bool,
    /// The commits of this and of earlier attachments.
    pub witness: crate::CommitWitness,
    /// Allows [`crate::create_meta`] to adopt the rows of any other cluster (`start-task --adopt-meta`).
    pub adopt: bool,
    /// Allows adopting the rows of the named cluster only.
    pub adopt_from: Option<String>,
    /// How transactions are identified.
    pub mode: TxnIdMode,
    /// Whether the sessions check foreign keys.
    pub foreign_key_checks: bool,
    /// The server's features.
    pub profile: Arc<Profile>,
    /// Splits a DDL statement that a server with DDL jobs would reject. Returns no parts if no split is
    /// needed.
    pub split_ddl: fn(&str) -> Vec<String>,
    /// Timeouts and size limits.
    pub limits: Limits,
    /// Safeguards to disable in negative controls.
    #[cfg(feature = "broken")]
    pub broken: crate::Broken,
}

impl TargetSpec {
    /// Creates a specification for the main stream with default limits, and without creation, adoption or
    /// foreign key checks.
    #[allow(clippy::too_many_arguments)] // every argument is mandatory
    pub fn new(
        address: TargetAddress,
        meta_schema: &str,
        task: &str,
        source_id: &str,
        cluster_id: &str,
        epoch: u64,
        lanes: u32,
        mode: TxnIdMode,
    ) -> Self {
        Self {
            address,
            meta_schema: meta_schema.to_owned(),
            task: task.to_owned(),
            source_id: source_id.to_owned(),
            stream: MAIN_STREAM,
            loads: false,
            cluster_id: cluster_id.to_owned(),
            former_clusters: Vec::new(),
            epoch,
            lanes,
            may_create: false,
            witness: crate::CommitWitness::default(),
            adopt: false,
            adopt_from: None,
            mode,
            foreign_key_checks: false,
            profile: Arc::default(),
            split_ddl: |_| Vec::new(),
            limits: Limits::default(),
            #[cfg(feature = "broken")]
            broken: crate::Broken::default(),
        }
    }

    /// Fails unless `found` is the id of this cluster or of one that it was recovered from.
    pub(crate) fn check_owner(&self, found: &str) -> Result<(), TargetError> {
        if found == self.cluster_id || self.former_clusters.iter().any(|previous| previous == found) {
            return Ok(());
        }
        Err(TargetError::Foreign { found: found.to_owned(), ours: self.cluster_id.clone() })
    }

    #[cfg(feature = "broken")]
    fn switches(&self) -> crate::broken::Broken {
        self.broken
    }

    #[cfg(not(feature = "broken"))]
    #[allow(clippy::unused_self)] // the test-only variant reads it
    fn switches(&self) -> crate::broken::Broken {
        crate::broken::Broken::default()
    }

    pub(crate) fn breaks_epoch(&self) -> bool {
        self.switches().no_epoch
    }

    pub(crate) fn breaks_seq(&self) -> bool {
        self.switches().no_seq
    }

    pub(crate) fn breaks_other_lanes(&self) -> bool {
        self.switches().no_other_lanes
    }

    pub(crate) fn breaks_kill(&self) -> bool {
        self.switches().no_kill
    }

    pub(crate) fn breaks_ddl_wait(&self) -> bool {
        self.switches().no_ddl_wait
    }

    pub(crate) fn breaks_ddl_kill(&self) -> bool {
        self.switches().no_ddl_kill
    }

    pub(crate) fn breaks_build_fence(&self) -> bool {
        self.switches().unfenced_build
    }

    pub(crate) fn breaks_read_autocommit(&self) -> bool {
        self.switches().reads_in_transaction
    }

    pub(crate) fn breaks_done(&self) -> bool {
        self.switches().done_forgotten
    }

    pub(crate) fn breaks_ddl_order(&self) -> bool {
        self.switches().ddl_overtakes
    }

    pub(crate) fn breaks_position(&self) -> bool {
        self.switches().position_first
    }

    pub(crate) fn breaks_intent(&self) -> bool {
        self.switches().no_intent
    }

    pub(crate) fn breaks_done_order(&self) -> bool {
        self.switches().rows_before_done
    }

    pub(crate) fn breaks_roster(&self) -> bool {
        self.switches().roster_ignored
    }

    pub(crate) fn breaks_begin(&self) -> bool {
        self.switches().begin_swallowed
    }

    pub(crate) fn breaks_rollback(&self) -> bool {
        self.switches().reused_after_error
    }

    pub(crate) fn breaks_ddl_set(&self) -> bool {
        self.switches().ddl_missing
    }
}

/// The timeouts and size limits of an attachment.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The total size of unacknowledged batches above which [`crate::Attachment::submit`] waits. It grows
    /// with the [`crate::RoundTripTime`].
    pub queue_bytes: usize,
    /// The timeout for opening a connection and setting up its session.
    pub connect: Duration,
    /// The timeout for each statement of a request.
    pub statement: Duration,
    /// How long a request is retried after deadlocks and lock wait timeouts.
    pub retry: Duration,
    /// The timeout for a DDL statement.
    pub ddl: Duration,
    /// How long the takeover transaction waits for the previous owner's row locks.
    pub takeover: Duration,
    /// How long a takeover waits for the previous owner's DDL connection to close.
    pub previous_ddl: Duration,
    /// The timeout for draining in [`crate::Attachment::close`].
    pub close: Duration,
    /// Interval of pings on idle connections; `wait_timeout` is 10 s.
    pub ping: Duration,
    /// The size of a lane's `done` column above which the lane waits for a checkpoint.
    pub done_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            queue_bytes: 16 << 20,
            connect: Duration::from_secs(10),
            statement: Duration::from_secs(60),
            retry: Duration::from_secs(120),
            ddl: Duration::from_secs(7 * 24 * 3600),
            // Both are below `wait_timeout`, because the lanes are not pinged during a takeover. The caller
            // retries.
            takeover: Duration::from_secs(7),
            previous_ddl: Duration::from_secs(7),
            close: Duration::from_secs(30),
            ping: Duration::from_secs(3),
            done_bytes: 16 << 10,
        }
    }
}
