//! The groups of commands and the examples in the help.

/// The commands by topic. A command that is missing here is listed under "Other".
pub(super) const GROUPS: &[(&str, &[&str])] = &[
    ("Migrate a database", &["migrate", "diff", "check-queries", "cutover", "report"]),
    ("Monitor", &["query-status", "top", "doctor", "validation", "audit"]),
    (
        "Manage sources and tasks",
        &[
            "operate-source",
            "check-task",
            "start-task",
            "pause-task",
            "resume-task",
            "stop-task",
            "limit-load",
            "reload",
            "change-password",
            "config",
        ],
    ),
    ("Repair a task", &["binlog", "binlog-schema", "shard-ddl-lock"]),
    (
        "Manage the cluster",
        &[
            "cluster",
            "snapshot",
            "list-member",
            "transfer-source",
            "balance-sources",
            "offline-member",
            "operate-leader",
        ],
    ),
    ("Manage relay logs", &["start-relay", "pause-relay", "resume-relay", "stop-relay", "purge-relay"]),
];

/// What `-h` lists for the commands that have too many flags for a screen: each argument with a summary of one line.
pub(super) const MAIN_FLAGS: &[(&str, &[(&str, &str)])] = &[
    (
        "migrate",
        &[
            ("<SOURCE_URL>", "mysql://USER[:PASSWORD]@HOST[:PORT]/DB[,DB...]"),
            ("<TARGET_URL>", "mysql://USER[:PASSWORD]@HOST[:PORT]"),
            ("--dry-run", "Check both servers, and change nothing"),
            ("--once", "Exit after the verification"),
            ("--cutover", "Then move the application's writes to the target"),
            ("--reverse", "After the switch, replicate back to the source"),
            ("--admin <USER>", "Account that the switch never locks"),
            ("--objects all", "Also migrate accounts, triggers and events"),
            ("--tables <LIST>", "Migrate only these tables"),
            ("--exclude <LIST>", "Migrate all but these tables"),
        ],
    ),
    (
        "cutover",
        &[
            ("<TASK>", "Name of the task, or its file"),
            ("--dry-run", "Show the checklist, and change nothing"),
            ("--reverse", "After the switch, replicate back to the source"),
            ("--admin <USER>", "Account that is never locked"),
            ("--yes", "Do not ask for confirmation"),
            ("--status", "Show the stage and the side in charge"),
            ("--undo", "Cancel a switch before its point of no return"),
            ("--back", "Switch from the target back to the source"),
            ("--finish", "End replication, and with it the way back"),
        ],
    ),
    (
        "diff",
        &[
            ("<TASK>", "Name of the task, or its file"),
            ("--tables <LIST>", "Compare only these tables, as DB.TABLE or DB.*"),
            ("--repair", "Make the target's rows equal to the source's; asks first"),
            ("--fix-sql <FILE>", "Write the statements of a repair to this file"),
            ("--detach", "Start the diff without waiting for its result"),
            ("--status", "Show the running or the last diff"),
            ("--stop", "Stop the running diff"),
        ],
    ),
];

/// The example in the brief help of the program and of `migrate`.
pub(super) const MIGRATE_EXAMPLE: &str = "migrate mysql://dm@old-host/shop mysql://dm@new-host";

/// The end of the program's own help.
pub(super) const FIRST_STEPS: &str = r"  # Copy, follow and verify two databases. No cluster is needed.
  dmctl migrate mysql://user:password@old-host/shop,billing \
    mysql://user:password@new-host

  # Run a task on a cluster, and watch it.
  export DM_MASTER_ADDR=127.0.0.1:8261 DMCTL_OUTPUT=auto
  dmctl operate-source create source.yaml
  dmctl start-task task.yaml
  dmctl top

`dmctl COMMAND --help` describes a command. With a master's address and no command, dmctl opens a prompt, or reads commands from standard input.";

/// Each example appears in the help of the command with which it starts.
pub(super) const EXAMPLES: &[&str] = &[
    "diff shop",
    "diff shop --tables shop.orders --repair",
    "check-queries shop --queries slow.log --compare-results",
    "cutover shop --dry-run",
    "cutover shop --reverse --admin dba",
    "report shop --file shop.md",
    "query-status --output table",
    "query-status shop --watch=5",
    "top shop",
    "doctor",
    "validation start shop",
    "validation status shop",
    "validation show-error shop",
    "validation resolve-error shop --all",
    "audit --limit 10",
    "operate-source --print-sample-config",
    "operate-source create source.yaml",
    "operate-source show",
    "check-task task.yaml --output table --exit-code",
    "start-task task.yaml",
    "pause-task shop",
    "pause-task -s mysql-01",
    "resume-task shop",
    "stop-task shop",
    "limit-load shop --rows 5000 --bytes 10MiB",
    "reload shop --tables shop.orders",
    "change-password --source mysql-01",
    "change-password --task shop --password-file password.txt",
    "change-password --task shop --new-ssl-ca ca.pem",
    "config task shop --path task.yaml",
    "config export --path backup",
    "config import --path backup",
    "binlog skip shop -s mysql-01 -b mysql-bin.000003:1520",
    "binlog replace shop 'ALTER TABLE shop.orders ADD note TEXT'",
    "binlog list shop",
    "binlog-schema list -s mysql-01 shop shop_db orders",
    "binlog-schema update -s mysql-01 shop shop_db orders --from-source",
    "shard-ddl-lock shop",
    "shard-ddl-lock unlock 'shop-`shop`.`orders`'",
    "list-member --worker",
    "transfer-source mysql-01 worker2",
    "balance-sources --dry-run",
    "offline-member --worker --name worker2",
    "operate-leader evict --master-addr master1:8261",
    "cluster init dm1 dm2 dm3",
    "cluster add-host dm4 --worker-only",
    "cluster add-user on-call --role operator",
    "cluster remove-user on-call",
    "cluster remove-host dm4",
    "cluster finish-removals",
    "cluster revoke lost-laptop.pem",
    "cluster list-access",
    "cluster renew-certs",
    "cluster change-ca trust",
    "cluster status --wait",
    "cluster transfer-leader dm2",
    "cluster rotate-key",
    "cluster accept-history",
    "cluster retire CLUSTER_ID --master-addr old-master1:8261",
    "snapshot save cluster.snapshot",
    "start-relay -s mysql-01",
    "pause-relay -s mysql-01",
    "resume-relay -s mysql-01",
    "stop-relay -s mysql-01",
    "purge-relay -s mysql-01 --filename mysql-bin.000006",
    "encrypt 'my password'",
    "decrypt CIPHERTEXT --secret-key-path secret.key",
    "completion bash",
    "man /usr/local/share/man/man1",
];
