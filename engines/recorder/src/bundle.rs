//! Incident bundles: a stretch of a recording in a file of its own, with what is needed to understand it elsewhere.
//!
//! A bundle is a recording; [`Reader`] opens it. It is written beside its place and renamed, so there is never half of one.

use std::path::Path;

use qd_core::Timestamp;
use rusqlite::types::ToSqlOutput;
use rusqlite::{Connection, params};

use crate::store::{self, RECORDS};
use crate::tape::{Tape, pieces};
use crate::{Piece, Reader, RecorderError, pack};

/// What a bundle carries besides the recording.
#[derive(Debug, Clone, Default)]
pub struct Extra<'a> {
    /// Facts about it, beside its times, the host and the versions of this program and the kernel, which it has anyway.
    pub about: &'a [(&'a str, String)],
    /// Files, by name: the configuration, the layout.
    pub files: &'a [(&'a str, Vec<u8>)],
}

/// Writes what happened between `from` and `to` into a new file; an old one of this name is replaced.
///
/// # Errors
/// When the recording cannot be read or the file cannot be written; the old file is untouched then.
pub fn write(
    recording: &Reader,
    from: Timestamp,
    to: Timestamp,
    extra: &Extra<'_>,
    path: &Path,
) -> Result<(), RecorderError> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let new = Path::new(&new);
    let io = |path: &Path| {
        let path = path.to_owned();
        move |source| RecorderError::Io { path, source }
    };
    match std::fs::remove_file(new) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(io(new)(e)),
        _ => {}
    }
    let failed = |source| RecorderError::Database {
        path: new.to_owned(),
        source,
    };
    store::create_private(new)?;
    let db = Connection::open(new).map_err(failed)?;
    db.execute_batch(
        "PRAGMA page_size=8192; PRAGMA journal_mode=OFF; PRAGMA secure_delete=ON; PRAGMA synchronous=FULL;",
    )
    .map_err(failed)?;
    store::prepare(&db, new)?;
    copy(recording.db(), &db, from, to, extra).map_err(failed)?;
    db.close().map_err(|(_, e)| failed(e))?;
    std::fs::rename(new, path).map_err(io(path))
}

/// Puts the rows of a query into a table, as they are.
fn pour(
    source: &Connection,
    query: &str,
    of: impl rusqlite::Params,
    into: &Connection,
    put: &str,
) -> rusqlite::Result<()> {
    let mut from = source.prepare(query)?;
    let mut put = into.prepare(put)?;
    let columns = from.column_count();
    let mut rows = from.query(of)?;
    while let Some(row) = rows.next()? {
        for column in 0..columns {
            put.raw_bind_parameter(column + 1, ToSqlOutput::Borrowed(row.get_ref(column)?))?;
        }
        put.raw_execute()?;
    }
    Ok(())
}

fn copy(
    source: &Connection,
    into: &Connection,
    from: Timestamp,
    to: Timestamp,
    extra: &Extra<'_>,
) -> rusqlite::Result<()> {
    let tx = into.unchecked_transaction()?;
    // One state of a recording that is being written.
    let _snapshot = source.unchecked_transaction()?;
    // Of each terminal also the packs back to the picture that the first moment rests on.
    let packs = "SELECT id, track, first, last, count, whole, size, data FROM pack p
         WHERE first <= ?2 AND (last >= ?1 OR track >= 0 AND id >= (
             SELECT max(q.id) FROM pack q WHERE q.track = p.track AND q.whole AND q.first <= ?1))
         ORDER BY id";
    let times = [from.0, to.0];
    pour(source, packs, times, &tx, "INSERT INTO pack VALUES(?,?,?,?,?,?,?,?)")?;
    let sieves = "SELECT pack, bits FROM sieve JOIN pack ON pack.id = sieve.pack WHERE first >= ?1 AND last <= ?2";
    pour(source, sieves, times, &tx, "INSERT INTO sieve VALUES(?,?)")?;
    let tally = "SELECT span, at, source, severity, count FROM tally WHERE at + span > ?1 AND at <= ?2";
    pour(source, tally, times, &tx, "INSERT INTO tally VALUES(?,?,?,?,?)")?;
    trim(&tx, from, to)?;
    pour(
        source,
        "SELECT id, name FROM track",
        [],
        &tx,
        "INSERT INTO track VALUES(?,?)",
    )?;
    let mut put = tx.prepare("INSERT OR REPLACE INTO about VALUES(?,?)")?;
    for (name, value) in extra.about {
        put.execute(params![name, value])?;
    }
    put.execute(["version", env!("CARGO_PKG_VERSION")])?;
    for (name, file) in [("host", "hostname"), ("kernel", "osrelease")] {
        put.execute([
            name,
            std::fs::read_to_string(format!("/proc/sys/kernel/{file}"))
                .unwrap_or_default()
                .trim(),
        ])?;
    }
    put.execute(params!["from", from.to_string()])?;
    put.execute(params!["to", to.to_string()])?;
    let mut put_file = tx.prepare("INSERT OR REPLACE INTO file VALUES(?,?)")?;
    for (name, data) in extra.files {
        put_file.execute(params![name, data])?;
    }
    drop((put, put_file));
    tx.commit()
}

/// Cuts the packs that reach beyond the stretch, since a bundle is given to others. A tape keeps what leads up to the first
/// moment from the picture before it.
fn trim(db: &Connection, from: Timestamp, to: Timestamp) -> rusqlite::Result<()> {
    let mut beyond = db.prepare("SELECT id FROM pack WHERE last > ?2 OR track = ?3 AND first < ?1")?;
    let ids: Vec<i64> = beyond
        .query_map([from.0, to.0, RECORDS], |r| r.get(0))?
        .collect::<Result<_, _>>()?;
    for id in ids {
        let read = |r: &rusqlite::Row<'_>| Ok((r.get(0)?, r.get(1)?, pack::unsqueeze(r.get_ref(2)?.as_blob()?)));
        let (track, first, raw): (i64, i64, _) =
            db.query_row("SELECT track, first, data FROM pack WHERE id=?", [id], read)?;
        let mut kept = Tape::default();
        if track == RECORDS {
            for record in pack::records(&raw).filter(|r| (from..=to).contains(&r.wall())) {
                kept.record(&record);
            }
        } else {
            for (at, piece) in pieces(Timestamp(first), &raw).take_while(|(at, _)| *at <= to) {
                match piece {
                    Piece::Picture(bytes) => kept.picture(at, &bytes),
                    Piece::Output(bytes) => kept.output(at, &bytes),
                    Piece::Size { cols, rows } => kept.size(at, cols, rows),
                }
            }
        }
        let row = params![
            kept.first.0,
            kept.last.0,
            store::signed(kept.count),
            pack::squeeze(&kept.raw),
            id
        ];
        db.execute(
            "UPDATE pack SET first=?1, last=?2, count=?3, data=?4, size=length(?4) WHERE id=?5",
            row,
        )?;
    }
    db.execute("DELETE FROM pack WHERE count = 0", []).map(drop)
}
