//! `qd kv import`.

use std::{
    collections::{BTreeMap, btree_map},
    fmt::Display,
    fs::File,
    io::{self, BufWriter, Read, Seek, Write},
};

use qd_command::{Failure, ResultExt};
use qd_kv_model::Space;
use qd_kv_view::Entry;
use serde_json::{Value, json};

use super::{
    admin::print_result,
    args::ImportArgs,
    json_input::JsonObjects,
    overwrites::OverwriteCheck,
    store::{Store, etcd_failure},
};

/// Maximum pairs and bytes per write. An etcd transaction is limited to 128 operations and 1.5 MiB.
const BATCH_PAIRS: usize = 128;
const BATCH_BYTES: usize = 1 << 20;
/// In seconds. A shorter lease could expire before the import reaches its last key.
const MIN_LEASE_TTL: u64 = 10;
const SPOOL_ERROR: &str = "cannot store the input in $TMPDIR";

/// One object of the input.
struct ImportedKey {
    key: Vec<u8>,
    value: Vec<u8>,
    /// The remaining seconds, if the key expires.
    ttl: Option<u64>,
    /// The ID of its lease in the exported etcd.
    lease: Option<String>,
}

impl ImportedKey {
    fn parse(object: &Value, args: &ImportArgs) -> Result<Self, Failure> {
        let lease = object["lease"].as_str().map(str::to_owned);
        let ttl = match &object["ttl"] {
            Value::Null => None,
            ttl => Some(
                ttl.as_u64()
                    .ok_or_else(|| Failure::failed("invalid \"ttl\": expected seconds"))?,
            ),
        };
        // With a lease, 0 means that it was about to expire.
        let ttl = ttl.filter(|seconds| *seconds > 0 || lease.is_some());
        if ttl.is_some() && args.store.etcd.is_none() && args.kind.space() == Space::Txn {
            return Err(Failure::failed(
                "a transactional key cannot expire: import with --raw, or remove the field \"ttl\"",
            ));
        }
        Ok(Self {
            key: args.kind.get(object, "key")?,
            value: args.kind.get(object, "value")?,
            ttl,
            lease,
        })
    }
}

pub(super) fn run(args: &ImportArgs) -> Result<(), Failure> {
    args.store.with(args.kind.space(), async |store| {
        let written = if args.yes {
            write_keys(&store, args, io::stdin().lock()).await?
        } else {
            let checked = check_input(&store, args).await?;
            write_keys(&store, args, checked).await?
        };
        let message = format!("{written} keys imported");
        print_result(&args.store.at, &json!({"pairs": written}), &message);
        Ok(())
    })
}

/// Copies standard input to an unnamed file. Fails if an object is invalid or would replace a value.
async fn check_input(store: &Store, args: &ImportArgs) -> Result<File, Failure> {
    let mut spool = BufWriter::new(tempfile::tempfile().context(SPOOL_ERROR)?);
    let mut check = OverwriteCheck::new(store.clone());
    let mut objects = JsonObjects::new(io::stdin().lock());
    while let Some(imported) = next_key(&mut objects, args, 0)? {
        check.add((imported.key, imported.value)).await?;
        spool.write_all(objects.text()).context(SPOOL_ERROR)?;
        writeln!(spool).context(SPOOL_ERROR)?;
    }
    // Standard input carries the keys, so it cannot carry a confirmation.
    if let Some(keys) = check.finish("key").await? {
        return Err(Failure::usage(format!(
            "the import would replace the current value of {keys}. Nothing was changed: add --yes"
        )));
    }
    let mut file = spool.into_inner().context(SPOOL_ERROR)?;
    file.rewind().context(SPOOL_ERROR)?;
    Ok(file)
}

/// Returns the next key. A failure states that `written` keys were imported before it.
fn next_key(
    objects: &mut JsonObjects<impl Read>,
    args: &ImportArgs,
    written: usize,
) -> Result<Option<ImportedKey>, Failure> {
    let next = objects.next_object();
    let failure =
        |cause: &dyn Display| Failure::failed(format!("line {}: {cause}; {written} keys were imported", objects.line));
    let Some(object) = next.map_err(|error| failure(&error))? else {
        return Ok(None);
    };
    let imported = ImportedKey::parse(&object, args).map_err(|error| failure(&error))?;
    Ok(Some(imported))
}

/// Writes the keys of `input`, and returns their number.
async fn write_keys(store: &Store, args: &ImportArgs, input: impl Read) -> Result<usize, Failure> {
    let mut batch: BTreeMap<Vec<u8>, Entry> = BTreeMap::new();
    let (mut bytes, mut written) = (0, 0);
    let mut granted_leases = BTreeMap::new();
    let mut objects = JsonObjects::new(input);
    while let Some(ImportedKey { key, value, ttl, lease }) = next_key(&mut objects, args, written)? {
        let size = key.len() + value.len();
        if batch.len() == BATCH_PAIRS || bytes + size > BATCH_BYTES {
            (written, bytes) = (written + batch.len(), 0);
            store
                .put_all(std::mem::take(&mut batch).into_values().collect())
                .await?;
        }
        let lease = match (ttl, store) {
            (None, _) => None,
            (Some(ttl), Store::Etcd(etcd)) => Some(match granted_leases.entry((lease, ttl)) {
                btree_map::Entry::Occupied(granted) => *granted.get(),
                btree_map::Entry::Vacant(slot) => {
                    *slot.insert(etcd.grant(ttl.max(MIN_LEASE_TTL)).await.map_err(etcd_failure)?)
                }
            }),
            (Some(ttl), _) => {
                // An earlier line for this key must not be written after this one.
                batch.remove(&key);
                store.put(key, value, ttl.max(1)).await?;
                written += 1;
                continue;
            }
        };
        bytes += size;
        let entry = Entry {
            key: key.clone(),
            value,
            lease,
            ..Entry::default()
        };
        batch.insert(key, entry);
    }
    written += batch.len();
    store.put_all(batch.into_values().collect()).await?;
    Ok(written)
}
