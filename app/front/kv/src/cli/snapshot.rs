//! Bulk commands: `qd kv snapshot`, `export` and `import`.

use std::collections::BTreeMap;

use qd_command::{Failure, ResultExt, filter, output, rows};
use qd_kv_client::backup;
use qd_kv_view::{after, prefix_end};
use serde_json::{Value, json};

use super::admin::print_result;
use super::args::{ExportArgs, ImportArgs, ReadArgs, SnapshotCommand};

/// Maximum pairs and bytes per write. An etcd transaction is limited to 128 operations and 1.5 MiB.
const BATCH_PAIRS: usize = 128;
const BATCH_BYTES: usize = 1 << 20;

pub(super) fn run(command: &SnapshotCommand) -> Result<(), Failure> {
    super::runtime(1)?.block_on(async {
        match command {
            SnapshotCommand::Save(a) => {
                let client = a.at.connect().await?;
                let (pairs, ts) = backup::save(&client, &a.file).await.map_err(Failure::failed)?;
                let message = format!("saved {pairs} keys as of {} to {}", ts.0, a.file.display());
                print_result(&a.at, &json!({"pairs": pairs, "at": ts.0}), &message);
            }
            SnapshotCommand::Restore(a) => {
                let client = a.at.connect().await?;
                let pairs = backup::restore(&client, &a.file).await.map_err(Failure::failed)?;
                print_result(&a.at, &json!({"pairs": pairs}), &format!("{pairs} keys restored"));
            }
        }
        Ok(())
    })
}

pub(super) fn export(a: &ExportArgs) -> Result<(), Failure> {
    let mut filter = rows::StreamFilter::new(&a.only, &super::data::filter_schema())?;
    let prefix = a.kind.read(&a.prefix)?;
    a.store.with(a.kind.space(), async |store| {
        let how = ReadArgs {
            as_of: store.now().await?,
            ..ReadArgs::default()
        };
        let (end, mut next) = (prefix_end(&prefix), Some(prefix));
        let mut size = qd_kv_wire::PageSize::default();
        while let Some(from) = next {
            let limit = size.limit(usize::MAX);
            let page = store.scan(&from, &end, limit, &how).await?;
            size.observe(page.iter().map(|(_, value)| value.len()));
            next = page.get(limit - 1).map(|(key, _)| after(key));
            for (key, value) in page {
                let pair = a.kind.json(&key, Some(&value));
                if filter.is_done() {
                    return Ok(());
                } else if !filter.accepts(&filter::JsonFields(&pair)) {
                    continue;
                }
                if !a.kind.hex && (str::from_utf8(&key).is_err() || str::from_utf8(&value).is_err()) {
                    return Err(Failure::failed(format!(
                        "key {} or its value is not UTF-8; export and import with --hex",
                        key.escape_ascii()
                    )));
                }
                output::write_data(format!("{pair}\n").as_bytes()).context("cannot write to standard output")?;
            }
        }
        Ok(())
    })
}

pub(super) fn import(a: &ImportArgs) -> Result<(), Failure> {
    let pair = |line: std::io::Result<String>| -> Result<_, Failure> {
        let line: Value = serde_json::from_str(&line?).map_err(|_| Failure::failed("invalid JSON"))?;
        let missing = |name: &str| Failure::failed(format!("missing string field {name:?}"));
        let field = |name: &str| a.kind.read(line[name].as_str().ok_or_else(|| missing(name))?);
        Ok((field("key")?, field("value")?))
    };
    a.store.with(a.kind.space(), async |store| {
        let (mut batch, mut bytes, mut written) = (BTreeMap::new(), 0, 0);
        for (number, line) in (1..).zip(std::io::stdin().lines()) {
            let (key, value) = pair(line)
                .map_err(|why| Failure::failed(format!("line {number}: {why}; {written} keys were imported")))?;
            let size = key.len() + value.len();
            if batch.len() == BATCH_PAIRS || bytes + size > BATCH_BYTES {
                (written, bytes) = (written + batch.len(), 0);
                store.put_all(std::mem::take(&mut batch).into_iter().collect()).await?;
            }
            bytes += size;
            batch.insert(key, value);
        }
        written += batch.len();
        store.put_all(batch.into_iter().collect()).await?;
        let message = format!("{written} keys imported");
        print_result(&a.store.at, &json!({"pairs": written}), &message);
        Ok(())
    })
}
