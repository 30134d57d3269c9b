use std::{fs, os::unix::fs::PermissionsExt};

use qd_os::clock::{ClockFile, ClockReading};
use qd_worker_js::storage::{KvNamespace, PutOptions};

#[test]
fn expired_entries_are_hidden_and_later_removed() {
    let dir = tempfile::tempdir().unwrap();
    let mut kv = KvNamespace::open(dir.path(), "a").unwrap();
    let options = PutOptions {
        expiration_ttl: Some(3600),
        ..PutOptions::default()
    };
    kv.put("old", b"1", &options).unwrap();
    assert_eq!(kv.get("old", None).unwrap().unwrap().value, b"1");
    let file = rusqlite::Connection::open(dir.path().join("kv/a.sqlite")).unwrap();
    file.execute("UPDATE entries SET expiration = expiration - 3600", [])
        .unwrap();
    assert_eq!(kv.get("old", None).unwrap(), None);
    assert_eq!(kv.list("", None, "").unwrap().keys, []);
    kv.put("new", b"2", &options).unwrap();
    assert_eq!(
        file.query_row("SELECT count(*) FROM entries", [], |row| row.get(0)),
        Ok(1)
    );
}

#[test]
fn a_step_forward_hides_an_entry_but_does_not_remove_it() {
    let dir = tempfile::tempdir().unwrap();
    KvNamespace::open(dir.path(), "a").unwrap();
    // The entry was written a moment ago with a TTL of an hour, while the clock was a day behind.
    let mut behind = ClockReading::now();
    behind.wall -= std::time::Duration::from_secs(86_400);
    ClockFile::in_directory(&dir.path().join("kv")).record(behind);
    let file = rusqlite::Connection::open(dir.path().join("kv/a.sqlite")).unwrap();
    let insert = "INSERT INTO entries VALUES (CAST('old' AS BLOB), unixepoch() - 86400 + 3600, NULL, x'31')";
    file.execute(insert, []).unwrap();

    let mut kv = KvNamespace::open(dir.path(), "a").unwrap();
    kv.put("new", b"2", &PutOptions::default()).unwrap();
    assert_eq!(kv.get("old", None).unwrap(), None);
    assert_eq!(
        file.query_row("SELECT count(*) FROM entries", [], |row| row.get(0)),
        Ok(2)
    );
}

#[test]
fn bulk_reads_are_bounded() {
    let dir = tempfile::tempdir().unwrap();
    let mut kv = KvNamespace::open(dir.path(), "a").unwrap();
    kv.put("k", &vec![0; 1 << 20], &PutOptions::default()).unwrap();
    assert_eq!(kv.get_many(&vec!["k".to_owned(); 25], None).unwrap().len(), 25);
    assert!(
        kv.get_many(&vec!["k".to_owned(); 26], None)
            .unwrap_err()
            .to_string()
            .starts_with("413 ")
    );
}

#[test]
fn files_are_private_and_stay_in_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut kv = KvNamespace::open(dir.path(), "../é").unwrap();
    kv.put("k", b"v", &PutOptions::default()).unwrap();
    for suffix in ["", "-wal", "-shm"] {
        let file = dir.path().join(format!("kv/%2E%2E%2F%C3%A9.sqlite{suffix}"));
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn unknown_files_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    drop(KvNamespace::open(dir.path(), "newer").unwrap());
    let edit = |id, sql| rusqlite::Connection::open(dir.path().join(format!("kv/{id}.sqlite")))?.execute_batch(sql);
    edit("newer", "PRAGMA user_version = 2").unwrap();
    edit("foreign", "CREATE TABLE t (a)").unwrap();
    fs::write(dir.path().join("kv/text.sqlite"), "x".repeat(1000)).unwrap();
    for (id, reason) in [
        ("newer", "format version 2"),
        ("foreign", "another program"),
        ("text", "not a database"),
    ] {
        let message = KvNamespace::open(dir.path(), id).unwrap_err().to_string();
        assert!(
            message.contains(&format!("{id}.sqlite")) && message.contains(reason),
            "{message}"
        );
    }
}

#[test]
fn a_bulk_operation_changes_all_keys_or_none() {
    let dir = tempfile::tempdir().unwrap();
    let mut kv = KvNamespace::open(dir.path(), "a").unwrap();
    let entries = |keys: [&str; 2]| keys.map(|key| (key.to_owned(), b"1".to_vec(), PutOptions::default()));
    let count = |kv: &KvNamespace| kv.list("", None, "").unwrap().keys.len();
    let error = kv.put_many(&entries(["a", ".."])).unwrap_err().to_string();
    assert!(error.starts_with("key `..`: 400 Illegal key name"), "{error}");
    assert_eq!(count(&kv), 0);
    kv.put_many(&entries(["a", "b"])).unwrap();
    assert!(kv.delete_many(&["a".to_owned(), String::new()]).is_err());
    assert_eq!(count(&kv), 2);
    kv.delete_many(&["a".to_owned(), "missing".to_owned()]).unwrap();
    assert_eq!(count(&kv), 1);
}
