use std::{cell::Cell, fs, path::Path, thread};

use qd_worker_js::storage::{Budget, Database, Error, MIGRATIONS_TABLE, Query, QueryResult, Value};

const BUDGET: Budget = |bytes| bytes > 64 << 20;
const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

fn open(dir: &Path) -> Database {
    Database::open(dir, "db").unwrap()
}

fn batch(db: &mut Database, sql: &str, budget: Budget) -> Result<Vec<QueryResult>, Error> {
    db.batch(
        &[Query {
            sql: sql.to_owned(),
            params: Vec::new(),
        }],
        budget,
    )
}

fn value(db: &mut Database, sql: &str) -> Value {
    batch(db, sql, BUDGET).unwrap().remove(0).rows.remove(0).remove(0)
}

#[test]
fn connections_create_read_and_write_at_once() {
    let dir = tempfile::tempdir().unwrap();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut db = open(dir.path());
                db.execute("CREATE TABLE IF NOT EXISTS t (n UNIQUE)").unwrap();
                for _ in 0..25 {
                    batch(&mut db, "SELECT * FROM t; INSERT INTO t SELECT count(*) FROM t", BUDGET).unwrap();
                }
            });
        }
    });
    assert_eq!(value(&mut open(dir.path()), "SELECT max(n) FROM t"), Value::Integer(99));
}

#[test]
fn a_schema_change_of_another_connection_is_seen() {
    let dir = tempfile::tempdir().unwrap();
    let mut db = open(dir.path());
    db.execute("CREATE TABLE t (a); INSERT INTO t VALUES (1)").unwrap();
    open(dir.path()).execute("ALTER TABLE t ADD b DEFAULT 2").unwrap();
    let result = batch(&mut db, "SELECT * FROM t", BUDGET).unwrap().remove(0);
    assert_eq!(result.columns, ["a", "b"]);
    assert_eq!(result.rows, [[Value::Integer(1), Value::Integer(2)]]);
}

#[test]
fn an_exceeded_budget_rolls_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut db = open(dir.path());
    db.execute("CREATE TABLE t (a)").unwrap();
    thread_local!(static CHECKS: Cell<u32> = const { Cell::new(0) });
    let short = |_| CHECKS.replace(CHECKS.get() + 1) > 100;
    let endless = batch(
        &mut db,
        &format!("INSERT INTO t VALUES (1); {ENDLESS} SELECT count(*) FROM n"),
        short,
    );
    assert!(matches!(endless, Err(Error::OverBudget)), "{endless:?}");
    let huge = batch(
        &mut db,
        &format!("INSERT INTO t VALUES (1); {ENDLESS} SELECT zeroblob(1000000) FROM n"),
        BUDGET,
    );
    assert!(matches!(huge, Err(Error::OverBudget)));
    assert_eq!(value(&mut db, "SELECT count(*) FROM t"), Value::Integer(0));
}

#[test]
fn no_statement_reaches_another_file_or_leaves_the_transaction() {
    let dir = tempfile::tempdir().unwrap();
    let (mut db, other) = (open(dir.path()), dir.path().join("other"));
    let path = other.display();
    for sql in [
        &format!("ATTACH '{path}' AS other"),
        &format!("COMMIT; VACUUM INTO '{path}'"),
        &format!("PRAGMA temp_store_directory = '{}'", dir.path().display()),
        &format!("SELECT load_extension('{path}')"),
        "PRAGMA main.Application_ID = 1",
        "PRAGMA schema_version = 1",
        "PRAGMA hard_heap_limit = 1",
        "CREATE TABLE temp.t (a)",
        "CREATE VIRTUAL TABLE t USING dbstat",
        "UPDATE sqlite_schema SET sql = ''",
        "ROLLBACK",
        "SELECT 1;\0 SELECT 2",
    ] {
        assert!(matches!(batch(&mut db, sql, BUDGET), Err(Error::Sql(_))), "{sql}");
        assert!(matches!(db.execute(sql), Err(Error::Sql(_))), "{sql}");
    }
    assert!(!other.exists());
}

#[test]
fn exec_accepts_statements_that_span_lines_and_names_the_failed_line() {
    let dir = tempfile::tempdir().unwrap();
    let mut db = open(dir.path());
    assert_eq!(
        db.exec(
            "CREATE TABLE t (\n a UNIQUE\n);\nINSERT INTO t VALUES (1), (2);",
            BUDGET
        )
        .unwrap()
        .len(),
        2
    );
    db.exec("DELETE FROM t\nWHERE a = 2", BUDGET).unwrap();
    assert_eq!(value(&mut db, "SELECT count(*) FROM t"), Value::Integer(1));
    for (sql, expected) in [
        ("SELECT 1\nSELECT 2\nSELEKT 3", "Error in line 3: SELEKT 3: near"),
        (
            "SELECT (\n1);\nINSERT INTO t\nVALUES (1)",
            "Error in line 3: INSERT INTO t: UNIQUE",
        ),
    ] {
        let message = db.exec(sql, BUDGET).unwrap_err().to_string();
        assert!(message.starts_with(expected), "{message}");
    }
}

#[test]
fn a_dump_is_imported() {
    let dir = tempfile::tempdir().unwrap();
    let (mut db, file) = (open(dir.path()), dir.path().join("dump.sql"));
    let rows = "INSERT INTO t VALUES('a;b');\r\n".repeat(5000);
    let dump =
        format!("\u{feff}PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE t(a);\n{rows}COMMIT;\n-- end");
    fs::write(&file, dump).unwrap();
    db.execute_file(&file).unwrap();
    assert_eq!(value(&mut db, "SELECT count(*) FROM t"), Value::Integer(5000));
    assert_eq!(value(&mut db, "PRAGMA foreign_keys"), Value::Integer(1));
}

#[test]
fn migrations_are_ordered_atomic_and_applied_once() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut db) = (dir.path(), open(dir.path()));
    fs::write(dir.join("9_create.sql"), "CREATE TABLE t (a UNIQUE);").unwrap();
    fs::write(dir.join("11_empty.sql"), "-- Migration number: 0011").unwrap();
    fs::write(dir.join("notes.txt"), "").unwrap();
    assert!(db.apply_migration(dir, MIGRATIONS_TABLE, "9_create.sql").unwrap());
    assert!(
        !open(dir)
            .apply_migration(dir, MIGRATIONS_TABLE, "9_create.sql")
            .unwrap()
    );
    assert!(db.apply_migration(dir, MIGRATIONS_TABLE, "11_empty.sql").unwrap());
    for (rest, expected) in [
        (
            "-- é;\n/* a\nb */ INSERT INTO t\nVALUES (1);",
            "10_fill.sql:4: UNIQUE constraint failed: t.a",
        ),
        (
            ";;\nSELECT 1;\nSELECT *\nFORM t;",
            "10_fill.sql:5: near \"FORM\": syntax error",
        ),
        ("\nDROP TABLE missing", "10_fill.sql:3: no such table: missing"),
    ] {
        fs::write(dir.join("10_fill.sql"), format!("INSERT INTO t VALUES (1);\n{rest}")).unwrap();
        let message = db
            .apply_migration(dir, MIGRATIONS_TABLE, "10_fill.sql")
            .unwrap_err()
            .to_string();
        assert!(message.contains(expected), "{message}");
    }
    assert_eq!(value(&mut db, "SELECT count(*) FROM t"), Value::Integer(0));
    let listed = db.migrations(dir, MIGRATIONS_TABLE).unwrap();
    let states = Vec::from_iter(
        listed
            .iter()
            .map(|migration| (migration.name.as_str(), migration.applied_at.is_some())),
    );
    assert_eq!(
        states,
        [("9_create.sql", true), ("10_fill.sql", false), ("11_empty.sql", true)]
    );
}

#[test]
fn math_functions_follow_sqlite() {
    let dir = tempfile::tempdir().unwrap();
    let mut db = open(dir.path());
    for (expression, expected) in [
        ("floor(9007199254740993)", Value::Integer(9_007_199_254_740_993)),
        ("ceil('-1.5')", Value::Real(-1.0)),
        ("log(2, 4) + log(100)", Value::Real(4.0)),
        (
            "coalesce(ln(0), sqrt('x'), pow(2, NULL), mod(1, 0), log(1, 2))",
            Value::Null,
        ),
    ] {
        assert_eq!(
            value(&mut db, &format!("SELECT {expression}")),
            expected,
            "{expression}"
        );
    }
}
