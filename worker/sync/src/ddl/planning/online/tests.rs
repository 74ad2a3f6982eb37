use dm_proto::config::TaskConfig;
use dm_schema::{SqlMode, ddl::parse};
use dm_worker_core::checkpoint::StoredStatement;

use super::{replay::statements_for_original, *};

fn task_rules(lists: &str) -> Rules {
    let task = TaskConfig::parse(&format!(
        "name: t\ntask-mode: all\ntarget-database:\n  host: h\n  port: 1\n  user: u\nmysql-instances:\n  - source-id: s\n{lists}"
    ))
    .unwrap();
    Rules::new(&task.subtasks[0]).unwrap()
}

fn classify(sql: &str, rules: &Rules, open: &[StoredOnlineDdl]) -> Vec<OnlineAction> {
    online_actions(&parse(sql, SqlMode::default(), "shop").unwrap(), rules, open).unwrap()
}

fn online_change(statements: &[&str]) -> StoredOnlineDdl {
    StoredOnlineDdl {
        schema: "shop".to_owned(),
        table: "_t_gho".to_owned(),
        real: "t".to_owned(),
        statements: statements
            .iter()
            .map(|sql| StoredStatement { sql: (*sql).to_owned(), ..StoredStatement::default() })
            .collect(),
        ..StoredOnlineDdl::default()
    }
}

fn is_rejected(handlings: &[OnlineAction]) -> bool {
    handlings.iter().any(|h| matches!(h, OnlineAction::Reject(..)))
}

#[test]
fn classifies_every_statement_of_the_tools() {
    let rules = task_rules("");
    for (sql, handling) in [
        ("create /* gh-ost */ table `shop`.`_t_ghc` (id int)", OnlineAction::Ignore),
        ("drop /* gh-ost */ table if exists `shop`.`_t_del`", OnlineAction::Ignore),
        ("create /* gh-ost */ table `shop`.`_t_gho` like `shop`.`t`", OnlineAction::Begin),
        ("CREATE TABLE `shop`.`_t_new` (id int)", OnlineAction::Begin),
        ("CREATE TABLE IF NOT EXISTS `shop`.`_t_new` (id int)", OnlineAction::Ignore),
        ("alter /* gh-ost */ table `shop`.`_t_gho` add v int", OnlineAction::Record),
        ("CREATE INDEX i ON _t_gho (v)", OnlineAction::Record),
        ("DROP INDEX i ON _t_gho", OnlineAction::Record),
        ("ALTER TABLE _t_gho UNION = (a, b)", OnlineAction::Forget),
        ("TRUNCATE TABLE _t_gho", OnlineAction::Ignore),
        ("DROP TABLE IF EXISTS `shop`.`_t_new`", OnlineAction::Forget),
        ("RENAME TABLE _t_gho TO _t_del", OnlineAction::Forget),
        ("RENAME TABLE _t_del TO _t_old", OnlineAction::Ignore),
        ("ALTER TABLE t ADD v INT", OnlineAction::Ordinary),
        ("RENAME TABLE t TO u", OnlineAction::Ordinary),
        ("DROP DATABASE shop", OnlineAction::Ordinary),
    ] {
        assert_eq!(classify(sql, &rules, &[]), [handling], "{sql}");
    }
    let real = TableName::new("shop", "t");
    for swap in [
        "rename /* gh-ost */ table `shop`.`t` to `shop`.`_t_del`, `shop`.`_t_gho` to `shop`.`t`",
        "RENAME TABLE `shop`.`t` TO `shop`.`_t_old`, `shop`.`_t_new` TO `shop`.`t`",
        "RENAME TABLE t TO _t_20260102030405_del, _t_gho TO t",
    ] {
        assert_eq!(
            classify(swap, &rules, &[]),
            [OnlineAction::RetireOriginal, OnlineAction::CutOver(real.clone())],
            "{swap}"
        );
    }
}

#[test]
fn a_manual_rename_is_not_a_cutover() {
    let rules = task_rules("");
    let open = [online_change(&["ALTER TABLE `shop`.`_t_gho` ADD v int"])];
    for sql in [
        "RENAME TABLE t TO _t_del",
        "RENAME TABLE _t_gho TO t",
        "RENAME TABLE _t_gho TO other",
        "RENAME TABLE _t_gho TO _u_gho",
        "RENAME TABLE t TO _t_gho",
        "RENAME TABLE _t_old TO t",
        "RENAME TABLE _t_old TO _t_gho",
        "ALTER TABLE _t_gho RENAME TO t",
        "ALTER TABLE t ADD v INT, RENAME TO _t_old",
        "RENAME TABLE t TO _t_del, _u_gho TO t",
        "RENAME TABLE t TO backup, _t_gho TO t",
        "RENAME TABLE t TO _t_del, _t_gho TO t, u TO w",
        "RENAME TABLE t TO _t_del, other._t_gho TO t",
        "RENAME TABLE u TO _t_del, _t_gho TO t",
    ] {
        assert!(is_rejected(&classify(sql, &rules, &open)), "{sql}");
    }
    let Some(OnlineAction::Reject(_, workaround)) = classify("RENAME TABLE _t_gho TO t", &rules, &open).pop()
    else {
        panic!("the rename must be rejected");
    };
    assert!(workaround.contains("ADD v int") && workaround.contains("online-ddl: false"), "{workaround}");
    // pt-online-schema-change can drop the original table first if foreign keys refer to it.
    assert_eq!(classify("DROP TABLE IF EXISTS `shop`.`t`", &rules, &open), [OnlineAction::AwaitRename]);
    assert!(is_rejected(&classify("DROP TABLE t, u", &rules, &open)));
    assert!(is_rejected(&classify("DROP TABLE t", &rules, &[online_change(&[])])));
    assert!(!is_rejected(&classify("DROP TABLE IF EXISTS `shop`.`t`", &rules, &[])));
}

#[test]
fn task_rules_define_shadow_tables() {
    let swap = "RENAME TABLE t TO _t_del, _t_gho TO t";
    let off = task_rules("online-ddl: false\n");
    assert_eq!(classify(swap, &off, &[]), [OnlineAction::Ordinary, OnlineAction::Ordinary]);
    let scheme = task_rules("online-ddl: false\nonline-ddl-scheme: pt\n");
    assert!(matches!(classify(swap, &scheme, &[])[1], OnlineAction::CutOver(_)));
    let own = task_rules("shadow-table-rules: ['(.+)__shadow']\ntrash-table-rules: ['(.+)__trash']\n");
    assert_eq!(classify(swap, &own, &[]), [OnlineAction::Ordinary, OnlineAction::Ordinary]);
    let theirs = "RENAME TABLE t TO t__trash, t__shadow TO t";
    assert!(matches!(classify(theirs, &own, &[])[1], OnlineAction::CutOver(_)));
    // A table is not a shadow table if its original is not migrated.
    let list = "    block-allow-list: l\nblock-allow-list:\n  l:\n    do-tables:\n      - {db-name: shop, tbl-name: _orders_new}\n";
    let listed = task_rules(list);
    let name = TableName::new("shop", "_orders_new");
    assert_eq!(listed.online_ddl_role(&name), OnlineDdlRole::Ordinary);
    assert_eq!(listed.target_of(&name).unwrap(), Some(name));
    // The block-allow-list applies to the original table, not to the name of its shadow table.
    let list = "    block-allow-list: l\nblock-allow-list:\n  l:\n    do-tables:\n      - {db-name: shop, tbl-name: t}\n";
    assert!(matches!(classify(swap, &task_rules(list), &[])[1], OnlineAction::CutOver(_)));
}

#[test]
fn recorded_statements_are_rewritten_for_the_original_table() {
    let change = online_change(&[
        "ALTER TABLE `shop`.`_t_gho` ADD `_t_gho` int, ADD CONSTRAINT f FOREIGN KEY (p) REFERENCES `shop`.`_t_gho` (id), \
         ADD FOREIGN KEY (q) REFERENCES `b`.`u` (id)",
        "CREATE INDEX i ON `shop`.`_t_gho` (v)",
    ]);
    let made: Vec<String> =
        statements_for_original(&change).unwrap().iter().map(|(s, _)| s.canonical().to_owned()).collect();
    assert_eq!(
        made,
        [
            "ALTER TABLE `shop`.`t` ADD `_t_gho` int, ADD CONSTRAINT f FOREIGN KEY (p) REFERENCES `shop`.`t` (id), \
             ADD FOREIGN KEY (q) REFERENCES `b`.`u` (id)",
            "CREATE INDEX i ON `shop`.`t` (v)"
        ]
    );
}
