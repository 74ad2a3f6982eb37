//! The accounts that every test server has.

/// The password of every account on a test server.
pub(super) const PASSWORD: &str = "raft-dm-test";

/// The account with which raft-dm reads a source.
pub const SOURCE_USER: &str = "dm_source";
/// The account with which raft-dm writes to a target.
pub const TARGET_USER: &str = "dm_target";

/// The global privileges of [`SOURCE_USER`]. A test compares all three lists with the cluster guide.
pub const SOURCE_GLOBAL_PRIVILEGES: &str = "RELOAD, REPLICATION SLAVE, REPLICATION CLIENT";
/// The privileges of [`SOURCE_USER`] on user databases.
pub const SOURCE_PRIVILEGES: &str = "SELECT, TRIGGER, EVENT, EXECUTE";
/// The privileges of [`TARGET_USER`] on user databases. The account has no global privilege.
pub const TARGET_PRIVILEGES: &str =
    "SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER, DROP, INDEX, REFERENCES, TRIGGER, EVENT, EXECUTE";

/// Returns the server's `init-file`, which creates the accounts with one statement per line. It runs at each
/// start, so a restored data directory gets the accounts too.
pub(super) fn init_file() -> String {
    let root = "'root'@'127.0.0.1'";
    let mut statements = vec![
        "SET SESSION sql_log_bin=0".to_owned(),
        format!("CREATE USER IF NOT EXISTS {root}"),
        format!(
            "ALTER USER {root} IDENTIFIED BY '{PASSWORD}', 'root'@'localhost' IDENTIFIED BY '{PASSWORD}'"
        ),
        format!("GRANT ALL PRIVILEGES ON *.* TO {root} WITH GRANT OPTION"),
    ];
    for (user, privileges) in [(SOURCE_USER, SOURCE_PRIVILEGES), (TARGET_USER, TARGET_PRIVILEGES)] {
        statements.push(format!("CREATE USER IF NOT EXISTS {user} IDENTIFIED BY '{PASSWORD}'"));
        // Tests choose their own database names, hence the pattern. The pattern matches the system databases too, but
        // a row with an exact name takes precedence, and these rows grant nothing.
        statements.push(format!("GRANT {privileges} ON `%`.* TO {user}"));
        let rows =
            ["mysql", "sys", "performance_schema"].map(|schema| format!("('%', '{schema}', '{user}')"));
        statements.push(format!("INSERT IGNORE INTO mysql.db (Host, Db, User) VALUES {}", rows.join(", ")));
    }
    statements.push(format!("GRANT {SOURCE_GLOBAL_PRIVILEGES} ON *.* TO {SOURCE_USER}"));
    statements.push("FLUSH PRIVILEGES".to_owned());
    statements.join(";\n") + ";\n"
}
