use super::*;

/// Returns the operation and the text of each clause.
fn clauses(sql: &str) -> Vec<(Operation, &str)> {
    let alter = AlterTable::parse(sql).unwrap();
    alter.clauses.iter().map(|clause| (clause.operation, &sql[clause.span()])).collect()
}

#[test]
fn the_keywords_decide_the_operation() {
    use Operation::*;
    for (text, operation, name) in [
        ("ADD COLUMN IF NOT EXISTS a INT", Add(Added::Column), Some("a")),
        ("ADD vector INT", Add(Added::Column), Some("vector")),
        ("ADD VECTOR INDEX v (a)", Add(Added::Index(IndexKind::Vector)), Some("v")),
        ("ADD CONSTRAINT c UNIQUE KEY (a, b)", Add(Added::Index(IndexKind::Unique)), None),
        ("ADD FOREIGN KEY f (a) REFERENCES p (a)", Add(Added::ForeignKey), Some("f")),
        ("ADD SYSTEM VERSIONING", Add(Added::SystemVersioning), None),
        ("modify `a` INT", Modify, Some("a")),
        ("CHANGE remove partitioning INT", Change, Some("remove")),
        ("ALTER a DROP DEFAULT", Alter(Altered::Column), Some("a")),
        ("RENAME KEY a TO b", Rename(Renamed::Index), Some("a")),
        ("RENAME AS u", Rename(Renamed::Table), Some("u")),
        ("DROP modify", Drop(Dropped::Column), Some("modify")),
        ("DROP CONSTRAINT IF EXISTS c", Drop(Dropped::Constraint), Some("c")),
        ("ALGORITHM = COPY", Algorithm, Some("COPY")),
        ("ORDER BY a, b", OrderBy, Some("a")),
        ("DROP PARTITION IF EXISTS p, q", Partition(PartitionOperation::Drop), Some("p")),
        ("ENGINE InnoDB COMMENT 'a, b'", TableOptions, Some("ENGINE")),
        ("own_option = 1", TableOptions, Some("own_option")),
        ("SHUFFLE (a, b)", Unknown, Some("SHUFFLE")),
    ] {
        let sql = format!("ALTER TABLE t {text}");
        assert_eq!(clauses(&sql), [(operation, text)]);
        assert_eq!(AlterTable::parse(&sql).unwrap().clauses[0].name().as_deref(), name, "{text}");
    }
}

#[test]
fn partitioning_follows_without_a_comma() {
    let sql = "ALTER TABLE t FORCE, DROP a /*!50100 PARTITION BY KEY (a, b) */";
    assert_eq!(
        clauses(sql),
        [
            (Operation::TableOptions, "FORCE"),
            (Operation::Drop(Dropped::Column), "DROP a"),
            (Operation::Partition(PartitionOperation::PartitionBy), "PARTITION BY KEY (a, b)"),
        ]
    );
    assert!(AlterTable::parse(sql).unwrap().clauses[2].is_suffix);
}

#[test]
fn a_list_has_typed_items() {
    let sql = "ALTER TABLE t ADD COLUMN (a DECIMAL(5, 2), CONSTRAINT c CHECK (a > 0)), DROP b";
    let alter = AlterTable::parse(sql).unwrap();
    let [list, _] = alter.clauses.as_slice() else { panic!("{alter:?}") };
    let [column, check] = list.items.as_slice() else { panic!("{list:?}") };

    assert_eq!(list.operation, Operation::AddList);
    assert_eq!((column.operation, &sql[column.span()]), (Operation::Add(Added::Column), "a DECIMAL(5, 2)"));
    assert_eq!((check.operation, check.constraint_name()), (Operation::Add(Added::Check), Some("c".into())));
}

#[test]
fn the_header_ends_before_the_first_clause() {
    let alter = AlterTable::parse("ALTER ONLINE IGNORE TABLE IF EXISTS d.t WAIT 5 FORCE").unwrap();
    let expected = Header {
        online: Some(1),
        ignore: Some(2),
        if_exists: true,
        name: 6..9,
        has_leading_dot: false,
        end: 11,
    };
    assert_eq!(alter.header, expected);
    assert!(!alter.header.is_plain());
    assert!(AlterTable::parse("ALTER TABLE d.t").unwrap().header.is_plain());
}

#[test]
fn a_lexing_error_differs_from_another_statement() {
    assert!(matches!(AlterTable::parse("ALTER TABLE t COMMENT 'open"), Err(AlterError::Lex(_))));
    assert_eq!(AlterTable::parse("ALTER DATABASE d").unwrap_err(), AlterError::OtherStatement(1));
    assert_eq!(AlterTable::parse("ALTER TABLE d.(").unwrap_err(), AlterError::MissingName(4));
}

#[test]
fn an_unknown_clause_counts_as_the_operations_that_it_contains() {
    let alter = AlterTable::parse("ALTER TABLE t LAZILY DROP PARTITION p").unwrap();

    assert_eq!(alter.clauses[0].operation, Operation::Unknown);
    assert_eq!(alter.partition_operation(), Some(PartitionOperation::Drop));
    assert!(!alter.redefines_columns());
}
