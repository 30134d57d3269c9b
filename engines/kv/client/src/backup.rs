//! Backups: all of a cluster's keys as JSON lines, with a checksum in the last line.
//!
//! Transactional keys are read at one timestamp. Raw keys have no versions, so each is saved as the scan found it, with
//! its remaining TTL.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use futures::future::try_join_all;
use qd_kv_model::{Pair, Space, Ts};
use qd_os::atomic::{Fsync, StagedFile};
use serde_json::{Value, json};
use tokio::io::{AsyncWriteExt, BufWriter};

use crate::{Client, ClientError};

/// Pairs per read or write request.
const BATCH_SIZE: usize = 256;

/// An error in saving or restoring a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Cluster(#[from] ClientError),
    /// The file cannot be read or written.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, std::io::Error),
    /// The cluster is a TiKV that has raw keys.
    #[error(
        "cannot save the raw keys of a TiKV: requesting their TTLs crashes one that lacks `storage.enable-ttl`; \
         use `qd kv export`, or TiKV's own backup tool"
    )]
    RawKeysOfTikv,
    /// A line of the file is invalid.
    #[error("{}:{}: {}", .0.display(), .1, .2)]
    Line(PathBuf, u64, String),
}

fn failed(path: &Path) -> impl Fn(std::io::Error) -> BackupError {
    move |e| BackupError::File(path.to_owned(), e)
}

/// Computes FNV-1a over the lines, which is enough to detect truncation and accidental changes.
fn checksum(before: Option<u64>, line: &str) -> u64 {
    line.bytes().fold(before.unwrap_or(0xcbf2_9ce4_8422_2325), |sum, b| {
        (sum ^ u64::from(b)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Saves an online backup, renaming the file into place once it is complete. Returns the key count and timestamp.
/// Fails if the cluster is unreachable or the file cannot be written.
pub async fn save(client: &Client, path: &Path) -> Result<(u64, Ts), BackupError> {
    // With a fixed name, one of two concurrent saves could publish the unfinished file of the other.
    let partial = qd_os::atomic::unique_path(path);
    let staged_path = partial.clone();
    let staged = tokio::task::spawn_blocking(move || StagedFile::create(staged_path)).await;
    let staged = staged
        .unwrap_or_else(|error| Err(error.into()))
        .map_err(failed(&partial))?;
    let saved = write(client, staged.file(), &partial).await?;
    let destination = path.to_owned();
    let commit = tokio::task::spawn_blocking(move || staged.commit(&destination, Fsync::Skip));
    commit
        .await
        .unwrap_or_else(|error| Err(error.into()))
        .map_err(failed(path))?;
    Ok(saved)
}

/// Writes and syncs the backup. `path` names the file in errors.
async fn write(client: &Client, file: &std::fs::File, path: &Path) -> Result<(u64, Ts), BackupError> {
    let file = file.try_clone().map_err(failed(path))?;
    let mut out = BufWriter::new(tokio::fs::File::from_std(file));
    let reports_ttls = client.reports_ttls().await?;
    let txn = client.begin().await?;
    let mut text = format!(
        "{}\n",
        json!({"snapshot": 1, "cluster": client.cluster(), "at": txn.start().0})
    );
    let (mut sum, mut pairs) = (None, 0u64);
    for raw in [false, true] {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let (page, ttls) = if raw {
                let page = client.raw_scan(&from, &[], BATCH_SIZE).await?;
                if !page.is_empty() && !reports_ttls {
                    return Err(BackupError::RawKeysOfTikv);
                }
                let ttls = try_join_all(page.iter().map(|pair| client.raw_ttl(&pair.0))).await?;
                (page, ttls)
            } else {
                (txn.scan(&from, &[], BATCH_SIZE).await?, vec![Some(0); BATCH_SIZE])
            };
            next = page.get(BATCH_SIZE - 1).map(|(key, _)| [key.as_slice(), &[0]].concat());
            for ((key, value), ttl) in page.iter().zip(ttls).filter(|(_, ttl)| ttl.is_some()) {
                text += &format!(
                    "{}\n",
                    json!({"raw": raw, "key": hex::encode(key), "value": hex::encode(value), "ttl": ttl})
                );
                pairs += 1;
            }
            sum = Some(checksum(sum, &text));
            out.write_all(std::mem::take(&mut text).as_bytes())
                .await
                .map_err(failed(path))?;
        }
    }
    let last = format!("{}\n", json!({"pairs": pairs, "sum": sum.map(|s| format!("{s:016x}"))}));
    out.write_all(last.as_bytes()).await.map_err(failed(path))?;
    out.flush().await.map_err(failed(path))?;
    out.get_ref().sync_all().await.map_err(failed(path))?;
    Ok((pairs, txn.start()))
}

/// A reader of the keys in a backup. It blocks the calling thread.
#[derive(Debug)]
pub struct BackupReader<'p> {
    path: &'p Path,
    file: BufReader<File>,
    number: u64,
    sum: Option<u64>,
}

impl<'p> BackupReader<'p> {
    /// Opens a backup, and checks its first line.
    pub fn open(path: &'p Path) -> Result<Self, BackupError> {
        let mut this = Self {
            path,
            file: BufReader::new(File::open(path).map_err(failed(path))?),
            number: 0,
            sum: None,
        };
        if this.line()?["snapshot"] != 1 {
            return Err(this.invalid("not a qd kv snapshot"));
        }
        Ok(this)
    }

    fn invalid(&self, what: impl ToString) -> BackupError {
        BackupError::Line(self.path.to_owned(), self.number, what.to_string())
    }

    fn line(&mut self) -> Result<Value, BackupError> {
        let mut text = String::new();
        self.number += 1;
        if self.file.read_line(&mut text).map_err(failed(self.path))? == 0 {
            return Err(self.invalid("the snapshot is truncated: its last line is missing"));
        }
        self.sum = Some(checksum(self.sum, &text));
        serde_json::from_str(&text).map_err(|e| self.invalid(e))
    }

    /// Returns the next pair with its TTL in seconds, or `None` at a valid end of the file.
    pub fn next_pair(&mut self) -> Result<Option<(Space, Pair, u64)>, BackupError> {
        let (sum, line) = (self.sum.unwrap_or(0), self.line()?);
        if line["pairs"].is_u64() {
            let right = line["sum"] == format!("{sum:016x}");
            return if right {
                Ok(None)
            } else {
                Err(self.invalid("the snapshot is corrupt: checksum mismatch"))
            };
        }
        let bytes = |name: &str| hex::decode(line[name].as_str()?).ok();
        let pair = bytes("key")
            .zip(bytes("value"))
            .ok_or_else(|| self.invalid("invalid line: expected a key and a value"))?;
        let space = if line["raw"] == true { Space::Raw } else { Space::Txn };
        Ok(Some((space, pair, line["ttl"].as_u64().unwrap_or(0))))
    }
}

/// Validates a backup, then writes its keys and returns their count. Reads the file on the calling thread.
///
/// # Errors
/// Fails if the file is invalid or the cluster is unreachable. In the second case some keys may have been written.
pub async fn restore(client: &Client, path: &Path) -> Result<u64, BackupError> {
    let (mut lines, mut pairs) = (BackupReader::open(path)?, 0);
    while lines.next_pair()?.is_some() {
        pairs += 1;
    }
    let mut lines = BackupReader::open(path)?;
    let (mut batch, mut batch_space) = (Vec::new(), Space::Txn);
    while let Some((space, pair, ttl)) = lines.next_pair()? {
        if space != batch_space || batch.len() == BATCH_SIZE {
            client.put_all(batch_space, &std::mem::take(&mut batch)).await?;
            batch_space = space;
        }
        match ttl {
            0 => batch.push(pair),
            _ => client.raw_put(&pair.0, &pair.1, ttl).await?,
        }
    }
    client.put_all(batch_space, &batch).await?;
    Ok(pairs)
}

impl Client {
    /// Writes pairs: transactional ones in one transaction, raw ones region by region.
    pub async fn put_all(&self, space: Space, pairs: &[Pair]) -> Result<(), ClientError> {
        if space == Space::Raw {
            return self.raw_put_all(pairs).await;
        }
        let mut txn = self.begin().await?;
        for (key, value) in pairs {
            txn.set(key, Some(value));
        }
        txn.commit().await.map(drop)
    }
}
