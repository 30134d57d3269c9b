use std::{fs, path::Path};

use qd_worker_js::storage::{Database, ExportOptions, MIGRATIONS_TABLE, Query, Value, create_migration};

const SCHEMA: &str = r#"
    CREATE TABLE child (parent TEXT REFERENCES "pa""rent" (code), next INTEGER REFERENCES child (id), id INTEGER PRIMARY KEY);
    CREATE TABLE "pa""rent" (id INTEGER PRIMARY KEY AUTOINCREMENT, code TEXT, loud AS (upper(code)));
    CREATE UNIQUE INDEX codes ON "pa""rent" (code);
    CREATE TABLE log (entry);
    CREATE TABLE pairs (k PRIMARY KEY, v) WITHOUT ROWID;
    CREATE TRIGGER logger AFTER INSERT ON child BEGIN INSERT INTO log VALUES (new.id); END;
    CREATE VIEW entries AS SELECT * FROM log -- a comment
    ;
    CREATE VIRTUAL TABLE notes USING fts5 (body);
    CREATE VIRTUAL TABLE search USING fts5 (entry, content = log);
    CREATE VIRTUAL TABLE boxes USING rtree (id, x0, x1);
    INSERT INTO "pa""rent" (code) VALUES ('a'), ('b'), ('c');
    DELETE FROM "pa""rent" WHERE code = 'c';
    INSERT INTO child VALUES ('a', 9, 7), ('b', 7, 9);
    INSERT INTO log (rowid, entry) VALUES (-4, 'minus'), (0, 'zero'), (50, 'fifty');
    INSERT INTO pairs VALUES (1, x'00ff'), (2, CAST(x'ff00' AS TEXT));
    INSERT INTO notes (rowid, body) VALUES (5, 'green tea');
    INSERT INTO search (search) VALUES ('rebuild');
    INSERT INTO boxes VALUES (3, 0.1, 0.7);"#;

fn rows(db: &mut Database, sql: &str) -> Vec<Vec<Value>> {
    db.execute(sql).unwrap().remove(0).rows
}

fn restored(dir: &Path, db: &mut Database, options: &ExportOptions, name: &str) -> Database {
    db.export(&dir.join("dump.sql"), options).unwrap();
    let mut copy = Database::open(dir, name).unwrap();
    copy.execute_file(&dir.join("dump.sql")).unwrap();
    copy
}

#[test]
fn a_dump_restores_the_schema_rows_and_counters() {
    let dir = tempfile::tempdir().unwrap();
    let mut db = Database::open(dir.path(), "db").unwrap();
    db.execute(SCHEMA).unwrap();
    let wide = Vec::from_iter((0..100).map(|n| format!("c{n}"))).join(", ");
    let sql = format!("CREATE TABLE wide ({wide}); INSERT INTO wide (rowid, c0) VALUES (8, 1)");
    db.execute(&sql).unwrap();
    let mut copy = restored(dir.path(), &mut db, &ExportOptions::default(), "copy");
    for sql in [
        "SELECT type, name, sql FROM sqlite_schema ORDER BY name",
        "SELECT * FROM sqlite_sequence",
        "SELECT * FROM child, \"pa\"\"rent\"",
        "SELECT rowid, * FROM log",
        "SELECT rowid, c0 FROM wide",
        "SELECT k, typeof(v), hex(v) FROM pairs",
        "SELECT rowid, * FROM notes('tea')",
        "SELECT rowid, * FROM search('fifty')",
        "SELECT * FROM boxes",
    ] {
        let expected = rows(&mut db, sql);
        assert!(!expected.is_empty(), "{sql}");
        assert_eq!(rows(&mut copy, sql), expected, "{sql}");
    }
}

#[test]
fn a_dump_restores_every_value_exactly() {
    let dir = tempfile::tempdir().unwrap();
    let mut db = Database::open(dir.path(), "db").unwrap();
    db.execute("CREATE TABLE t (v CHECK (length(CAST(v AS BLOB)) != 45000))")
        .unwrap();
    let mut values = vec![Value::Null, Value::Blob(Vec::new())];
    values.extend([i64::MIN, i64::MAX, (1 << 53) + 1].map(Value::Integer));
    values.extend([1.0, -0.0, 0.1 + 0.2, 5e-324, f64::MAX, f64::INFINITY, f64::NEG_INFINITY].map(Value::Real));
    let spread = (1..2000_u64).map(|n| f64::from_bits(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    values.extend(spread.filter(|number| !number.is_nan()).map(Value::Real));
    values.extend(["", "it's\r\n; -- é", "a\0b", &"é'\0".repeat(50_000)].map(|text| Value::Text(text.to_owned())));
    values.push(Value::Blob(Vec::from_iter((0..2_000_000_u32).map(|n| (n % 251) as u8))));
    let insert = |value: &Value| Query {
        sql: "INSERT INTO t VALUES (?)".to_owned(),
        params: vec![value.clone()],
    };
    db.batch(&Vec::from_iter(values.iter().map(insert)), |_| false).unwrap();
    let mut copy = restored(dir.path(), &mut db, &ExportOptions::default(), "copy");
    let found = rows(&mut copy, "SELECT v FROM t").concat();
    assert_eq!(found.len(), values.len());
    for (found, expected) in found.iter().zip(&values) {
        match (found, expected) {
            (Value::Real(found), Value::Real(expected)) => {
                assert_eq!(found.to_bits(), expected.to_bits(), "{expected:e}")
            }
            _ => assert!(found == expected),
        }
    }
    assert_eq!(
        rows(&mut copy, "SELECT name FROM sqlite_schema"),
        [[Value::Text("t".to_owned())]]
    );
}

#[test]
fn parts_can_be_selected_and_a_failure_keeps_the_old_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut db = Database::open(dir.path(), "db").unwrap();
    db.execute("CREATE TABLE a AS SELECT 1 n; CREATE VIRTUAL TABLE b USING fts5 (x, content = '')")
        .unwrap();
    let mut options = ExportOptions::default();
    (options.tables, options.has_data) = (vec!["A".to_owned()], false);
    let mut copy = restored(dir.path(), &mut db, &options, "copy");
    assert_eq!(rows(&mut copy, "SELECT count(*) FROM a"), [[Value::Integer(0)]]);
    (options.has_schema, options.has_data) = (false, true);
    let mut copy = restored(dir.path(), &mut db, &options, "copy");
    assert_eq!(rows(&mut copy, "SELECT n FROM a"), [[Value::Integer(1)]]);

    let file = dir.path().join("dump.sql");
    let before = fs::read(&file).unwrap();
    let error = db.export(&file, &ExportOptions::default()).unwrap_err().to_string();
    assert!(error.starts_with("cannot export `b`: a contentless"), "{error}");
    assert_eq!(fs::read(&file).unwrap(), before);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
}

#[test]
fn created_migrations_are_numbered_and_their_record_is_restored() {
    let dir = tempfile::tempdir().unwrap();
    let migrations = dir.path().join("migrations");
    let create = |message| create_migration(&migrations, message, "now");
    assert_eq!(create("add users").unwrap(), migrations.join("0001_add_users.sql"));
    fs::write(migrations.join("9_by_hand.sql"), "").unwrap();
    assert_eq!(create("next").unwrap(), migrations.join("0010_next.sql"));
    assert!(create("../up").is_err());
    let mut db = Database::open(dir.path(), "db").unwrap();
    assert!(
        db.apply_migration(&migrations, MIGRATIONS_TABLE, "0001_add_users.sql")
            .unwrap()
    );
    // Listing creates the table in the target, as serving the project does.
    let list = |db: &mut Database| db.migrations(&migrations, MIGRATIONS_TABLE).unwrap();
    list(&mut Database::open(dir.path(), "copy").unwrap());
    let mut copy = restored(dir.path(), &mut db, &ExportOptions::default(), "copy");
    assert_eq!(list(&mut copy), list(&mut db));
}
