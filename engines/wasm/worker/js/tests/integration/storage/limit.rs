//! `ORDER BY` and `LIMIT` in `DELETE` and `UPDATE`.

use qd_worker_js::storage::{Access, Database, ObjectKey, ObjectStore, Query, Value};

const ROWS: &str = "INSERT INTO t (id, v) VALUES (1, 'a'), (2, 'b'), (3, 'c')";
const CONTENTS: &str = "SELECT group_concat(v, '' ORDER BY id) FROM t";

#[test]
fn only_the_limited_rows_change() {
    let dir = tempfile::tempdir().unwrap();
    let mut db = Database::open(dir.path(), "db").unwrap();
    let tables = [
        "(id INTEGER PRIMARY KEY, v)",
        "(id, v, RowId DEFAULT 7)",
        "(id, v, \"k\"\"\" DEFAULT 7, PRIMARY KEY (\"k\"\"\", id)) WITHOUT ROWID",
    ];
    let cases: [(&str, &[i64], &str); 11] = [
        ("delete from t limit 0", &[], "abc"),
        (
            "DELETE FROM t WHERE id = 1 OR id = 2 ORDER BY id DESC LIMIT 1 -- last",
            &[],
            "ac",
        ),
        (
            "DELETE FROM t WHERE id > ? RETURNING id + ? ORDER BY id LIMIT ? OFFSET ?;",
            &[1, 9, 1, 0],
            "ac",
        ),
        (
            "DELETE FROM t WHERE id > :n RETURNING ?3 ORDER BY id LIMIT :n, ?",
            &[1, 0, 0, 5],
            "ab",
        ),
        (
            "DELETE FROM main.[t] AS x INDEXED BY i WHERE x.v > 'a' ORDER BY v LIMIT 1",
            &[],
            "ac",
        ),
        (
            "WITH t(n) AS (SELECT 2) DELETE FROM t ORDER BY id LIMIT (SELECT n FROM t)",
            &[],
            "c",
        ),
        ("DELETE FROM t WHERE id > (SELECT 1 LIMIT 1) /* LIMIT 1 */", &[], "a"),
        (
            "UPDATE OR IGNORE \"t\" SET v = 'é''; LIMIT ?' ORDER BY t.id LIMIT 1",
            &[],
            "é'; LIMIT ?bc",
        ),
        (
            "UPDATE t SET v = v IS DISTINCT FROM x'00' ORDER BY id DESC LIMIT 2",
            &[],
            "a11",
        ),
        (
            "UPDATE t SET v = j.value FROM json_each('[1,1,2,3]') j WHERE t.id = j.value ORDER BY t.id LIMIT 2",
            &[],
            "12c",
        ),
        (
            "CREATE TRIGGER g AFTER DELETE ON t BEGIN SELECT 1; END; DELETE FROM t ORDER BY id LIMIT 1; SELECT 1",
            &[],
            "bc",
        ),
    ];
    for table in tables {
        for (sql, params, expected) in cases {
            let query = Query {
                sql: format!("DROP TABLE IF EXISTS t; CREATE TABLE t {table}; CREATE INDEX i ON t (v); {ROWS}; {sql}"),
                params: params.iter().copied().map(Value::Integer).collect(),
            };
            db.batch(&[query], |_| false)
                .unwrap_or_else(|error| panic!("{table}: {sql}: {error}"));
            assert_eq!(
                db.execute(CONTENTS).unwrap()[0].rows,
                [[Value::Text(expected.into())]],
                "{table}: {sql}"
            );
        }
    }
}

#[test]
fn an_invalid_statement_is_reported_with_its_line() {
    let dir = tempfile::tempdir().unwrap();
    let (mut db, file) = (Database::open(dir.path(), "db").unwrap(), dir.path().join("a.sql"));
    db.execute("CREATE TABLE t (id, v); CREATE VIEW w AS SELECT * FROM t")
        .unwrap();
    for (sql, expected) in [
        ("DELETE FROM t ORDER BY id", "ORDER BY without LIMIT on DELETE"),
        ("DELETE FROM missing LIMIT 1", "no such table: missing"),
        ("DELETE FROM t WHERE x LIMIT 1", "no such column: x"),
        ("DELETE FROM w LIMIT 1", "is a view"),
        ("DELETE FROM t WHERE LIMIT 1", "syntax error"),
        ("DELETE FROM t id LIMIT 1", "syntax error"),
        ("DELETE FROM t LIMIT 1 WHERE id = 2", "syntax error"),
        ("DELETE FROM t LIMIT 1) OR (1", "syntax error"),
        ("DELETE FROM", "syntax error"),
        (
            "CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; DELETE FROM t LIMIT 1; END",
            "syntax error",
        ),
    ] {
        std::fs::write(&file, format!("DELETE FROM t LIMIT 1;\n{sql};\nSELECT 1;\n")).unwrap();
        let error = db.execute_file(&file).unwrap_err().to_string();
        assert!(
            error.contains("a.sql:2: ") && error.contains(expected),
            "{sql}: {error}"
        );
    }
}

#[test]
fn durable_objects_accept_a_limit() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = ObjectStore::try_lock(dir.path()).unwrap().unwrap();
    let key = ObjectKey::Object {
        class: "Queue".into(),
        id: "1".into(),
    };
    let mut run = |sql: &str| store.query(&key, Access::Worker, sql, &[Value::Real(1.0)], |_| false);
    let result = run(&format!(
        "CREATE TABLE t (id, v); {ROWS}; DELETE FROM t RETURNING id ORDER BY id DESC LIMIT ?; "
    ))
    .unwrap();
    assert_eq!((result.rows, result.meta.changes), (vec![vec![Value::Integer(3)]], 1));
    assert!(
        run("DELETE FROM _cf_KV LIMIT ?")
            .unwrap_err()
            .to_string()
            .contains("SQLITE_AUTH")
    );
}
