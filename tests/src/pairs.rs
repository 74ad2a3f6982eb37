//! The source and target versions over which the core tests are spread. `docs/reference/servers.md` lists them.

use crate::Server::{self, MariaDb, MySql57, MySql80, MySql84};

/// A source version and a target version.
pub type Pair = (Server, Server);

/// An upgrade by one version from the oldest supported MySQL.
pub const MYSQL_57_TO_80: Pair = (MySql57, MySql80);
/// The default for two MySQL servers.
pub const MYSQL_80_TO_84: Pair = (MySql80, MySql84);
/// An upgrade that skips a version.
pub const MYSQL_57_TO_84: Pair = (MySql57, MySql84);
/// A migration between the families.
pub const MARIADB_TO_80: Pair = (MariaDb, MySql80);
/// The rollback of an upgrade to 8.4.
pub const MYSQL_84_TO_80: Pair = (MySql84, MySql80);
/// The rollback of an upgrade to 8.0.
pub const MYSQL_80_TO_57: Pair = (MySql80, MySql57);
/// A migration between the families, in the other direction.
pub const MYSQL_80_TO_MARIADB: Pair = (MySql80, MariaDb);
/// The pair that starts fastest, for behaviour that does not depend on the version.
pub const MARIADB_TO_MARIADB: Pair = (MariaDb, MariaDb);

/// Every pair above.
pub const ALL: [Pair; 8] = [
    MYSQL_57_TO_80,
    MYSQL_80_TO_84,
    MYSQL_57_TO_84,
    MARIADB_TO_80,
    MYSQL_84_TO_80,
    MYSQL_80_TO_57,
    MYSQL_80_TO_MARIADB,
    MARIADB_TO_MARIADB,
];
