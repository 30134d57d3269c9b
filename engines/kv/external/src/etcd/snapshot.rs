//! Snapshot files: a bbolt database followed by its SHA-256, as `etcdctl snapshot save` writes them.

use std::{
    io::{self, Read},
    path::Path,
    sync::Arc,
    time::Duration,
};

use futures::stream;
use qd_kv_view::{Answer, CommandError, NodeId, Reply};
use ring::digest;
use tokio::{io::AsyncWriteExt, time::timeout};

use crate::etcd::{
    pool::{MemberPool, read_error},
    proto::{EmptyRequest, SnapshotPart},
    rpc::next,
};

const CHECKSUM_BYTES: usize = 32;
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

/// Checks a snapshot file against the checksum at its end, and returns that. It blocks.
pub fn verify_snapshot(path: &Path) -> io::Result<[u8; CHECKSUM_BYTES]> {
    let invalid = |text| io::Error::new(io::ErrorKind::InvalidData, text);
    let size = path.metadata()?.len();
    // The database is a whole number of pages.
    if size < 512 || size % 512 != CHECKSUM_BYTES as u64 {
        return Err(invalid("it has no checksum: it is truncated, or not an etcd snapshot"));
    }
    let mut database = std::fs::File::open(path)?.take(size - CHECKSUM_BYTES as u64);
    let (mut hash, mut buffer) = (digest::Context::new(&digest::SHA256), vec![0; 1 << 16]);
    while let length @ 1.. = database.read(&mut buffer)? {
        hash.update(&buffer[..length]);
    }
    let mut checksum = [0; CHECKSUM_BYTES];
    database.into_inner().read_exact(&mut checksum)?;
    if hash.finish().as_ref() != checksum {
        return Err(invalid("checksum mismatch: it is damaged"));
    }
    Ok(checksum)
}

/// Saves a member's database. The file appears only once it is verified, and never replaces another.
pub(crate) async fn save(pool: &Arc<MemberPool>, node: NodeId, to: &Path) -> Reply {
    let failed = |error: io::Error| CommandError::Refused(format!("cannot save {}: {error}", to.display()));
    if tokio::fs::symlink_metadata(to).await.is_ok() {
        return Err(CommandError::Refused(format!(
            "{} already exists; choose another name",
            to.display()
        )));
    }
    let (route, path) = (pool.to(node)?, std::path::absolute(to).map_err(failed)?);
    let job = pool.job(format!("snapshot of {} to {}", route.name, to.display()));
    let directory = path.parent().unwrap_or(&path).to_owned();
    let (file, part) = tempfile::NamedTempFile::with_suffix_in(".part", &directory)
        .map_err(failed)?
        .into_parts();
    let (mut file, mut bytes) = (tokio::fs::File::from_std(file), 0);
    let chunks = route
        .client
        .stream("/etcdserverpb.Maintenance/Snapshot", stream::iter([EmptyRequest {}]));
    let mut chunks = chunks.await.map_err(|error| read_error(&error))?;
    loop {
        let chunk = timeout(CHUNK_TIMEOUT, next(&mut chunks)).await;
        let chunk =
            chunk.map_err(|_| CommandError::Unavailable(format!("the snapshot timed out after {bytes} bytes")))?;
        let Some(SnapshotPart { remaining, blob }) = chunk.map_err(|error| read_error(&error))? else {
            break;
        };
        file.write_all(&blob).await.map_err(failed)?;
        bytes += blob.len() as u64;
        job.at(bytes, remaining);
    }
    file.flush().await.map_err(failed)?;
    file.sync_all().await.map_err(failed)?;
    let commit = tokio::task::spawn_blocking(move || {
        verify_snapshot(&part)?;
        part.persist_noclobber(path)?;
        std::fs::File::open(directory)?.sync_all()
    });
    commit.await.map_err(io::Error::other).flatten().map_err(failed)?;
    let size = qd_core::Bytes(bytes);
    Ok(Answer::Done(format!(
        "saved {size} from {} to {}; its checksum is verified",
        route.name,
        to.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_and_truncated_snapshots_are_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let is_valid = |bytes: &[u8]| {
            std::fs::write(&file, bytes)
                .map(|()| verify_snapshot(file.path()).is_ok())
                .unwrap()
        };
        let mut bytes = vec![7; 4096];
        bytes.extend(digest::digest(&digest::SHA256, &bytes).as_ref());
        assert!(is_valid(&bytes) && !is_valid(&bytes[..4096]) && !is_valid(&bytes[..544]) && !is_valid(&[]));
        bytes[100] = 8;
        assert!(!is_valid(&bytes));
    }
}
