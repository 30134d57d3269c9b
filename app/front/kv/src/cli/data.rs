//! Commands that read and write keys.

use std::io::{IsTerminal, Read};

use base64::prelude::{BASE64_STANDARD, Engine};
use qd_command::{
    Failure, ResultExt,
    filter::{self, JsonFields},
    output::{print_data, print_json},
    rows,
};
use qd_core::{
    Filter, Schema,
    filter::{FieldType, TextSearch},
    parse_duration,
};
use qd_kv_external::etcd::Step;
use qd_kv_model::{Space, parse_hex_input};
use qd_kv_view::{Entry, prefix_end};
use serde_json::{Value, json};

use super::{
    args::{CasArgs, DecodeArgs, DeleteArgs, GetArgs, KeyspaceArgs, PutArgs, ScanArgs, StoreArgs, TxnArgs},
    store::{Store, etcd_failure},
};
use crate::{
    kubernetes,
    limit::{DEFAULT_KEYS, RowLimit},
    secrets::redact_value,
};

/// A key and its value.
type Pair = (Vec<u8>, Vec<u8>);

/// Keys per request while a filter is applied.
const FILTERED_PAGE: usize = 1000;

/// Returns the filter fields of a key and its value.
pub(super) fn filter_schema() -> Schema {
    Schema::empty()
        .with("key", FieldType::Any, "the key")
        .with("value", FieldType::Any, "the value")
        .with_text_search(TextSearch::Always)
}

impl KeyspaceArgs {
    /// Applies a filter to the fields `key` and `value`, in their printed form.
    fn matches(&self, filter: &Filter, key: &[u8], value: &[u8]) -> bool {
        filter.is_empty() || qd_command::redact::matches(filter, &JsonFields(&self.fields(key, Some(value))))
    }

    /// Returns the pairs in the order of the filter's `sort:`.
    fn sorted(&self, filter: &Filter, pairs: Vec<Pair>) -> Vec<Pair> {
        let with_fields = |pair: Pair| (self.fields(&pair.0, Some(&pair.1)), pair);
        let mut rows = Vec::from_iter(pairs.into_iter().map(with_fields));
        rows.sort_by(|(a, _), (b, _)| filter.compare(&JsonFields(a), &JsonFields(b)));
        rows.into_iter().map(|(_, pair)| pair).collect()
    }

    pub(super) const fn space(&self) -> Space {
        if self.raw { Space::Raw } else { Space::Txn }
    }

    /// Formats bytes as a table cell, replacing control characters.
    pub(super) fn cell(&self, bytes: &[u8]) -> String {
        self.text(bytes).replace(char::is_control, "\u{fffd}")
    }

    pub(super) fn read(&self, text: &str) -> Result<Vec<u8>, Failure> {
        if self.hex {
            parse_hex_input(text).map_err(Failure::usage)
        } else {
            Ok(text.as_bytes().to_vec())
        }
    }

    fn print_bytes(&self, bytes: &[u8]) {
        if self.hex {
            print_data(&hex::encode(bytes));
        } else {
            print_data(bytes);
        }
    }

    /// Prints a key on a line, with its value after a tab.
    fn print_pair(&self, key: &[u8], value: Option<&Vec<u8>>) {
        self.print_bytes(key);
        if let Some(value) = value {
            print_data(b"\t");
            self.print_bytes(value);
        }
        print_data(b"\n");
    }

    fn text(&self, bytes: &[u8]) -> String {
        if self.hex {
            hex::encode(bytes)
        } else {
            String::from_utf8_lossy(bytes).into_owned()
        }
    }

    /// Sets a JSON field. Bytes that are not UTF-8 are written in base64, which the field `NAME_encoding` then states.
    pub(super) fn set(&self, object: &mut Value, name: &str, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) if !self.hex && str::from_utf8(bytes).is_err() => {
                object[name] = BASE64_STANDARD.encode(bytes).into();
                object[format!("{name}_encoding")] = "base64".into();
            }
            _ => object[name] = bytes.map(|bytes| self.text(bytes)).into(),
        }
    }

    /// Reads a field that [`KeyspaceArgs::set`] has written.
    pub(super) fn get(&self, object: &Value, name: &str) -> Result<Vec<u8>, Failure> {
        let text = object[name]
            .as_str()
            .ok_or_else(|| Failure::failed(format!("missing string field {name:?}")))?;
        if object[format!("{name}_encoding")] == "base64" {
            return BASE64_STANDARD
                .decode(text)
                .map_err(|_| Failure::failed(format!("invalid base64 in {name:?}")));
        }
        self.read(text)
    }

    fn key_json(&self, key: &[u8]) -> Value {
        let mut object = json!({});
        self.set(&mut object, "key", Some(key));
        object
    }

    pub(super) fn json(&self, key: &[u8], value: Option<&[u8]>) -> Value {
        let mut object = self.key_json(key);
        self.set(&mut object, "value", value);
        object
    }

    /// Returns the fields that a filter sees, which keep the text within binary values.
    pub(super) fn fields(&self, key: &[u8], value: Option<&[u8]>) -> Value {
        json!({"key": self.text(key), "value": value.map(|v| self.text(v))})
    }
}

impl DecodeArgs {
    /// Returns a Kubernetes object as JSON, if the user wants that. By default, a pipe receives the stored bytes.
    pub(super) fn object(&self, value: &[u8], kind: &KeyspaceArgs, store: &StoreArgs) -> Option<Value> {
        let is_for_terminal = || !kind.hex && !store.at.json && std::io::stdout().is_terminal();
        // Only a decoded object can be redacted in parts.
        let is_wanted = || self.decode || qd_command::guard::is_redacting() || is_for_terminal();
        (value.starts_with(kubernetes::MAGIC) && is_wanted()).then(|| kubernetes::decode(value))?
    }
}

pub(super) fn get(
    all @ GetArgs {
        key: a, values, read, ..
    }: &GetArgs,
) -> Result<(), Failure> {
    if all.prefix {
        return scan(&ScanArgs {
            start: String::new(),
            end: None,
            prefix: Some(a.key.clone()),
            limit: all.limit,
            keys_only: all.keys_only,
            count_only: all.count_only,
            values: values.clone(),
            only: Default::default(),
            read: read.clone(),
            kind: a.kind.clone(),
            store: a.store.clone(),
        });
    }
    let (key, mut entry) = (a.kind.read(&a.key)?, None);
    let value = a.store.with(a.kind.space(), async |store| {
        let Store::Etcd(etcd) = &store else {
            return store.get(&key, read).await;
        };
        entry = etcd.get(&key, read.as_of.unwrap_or(0)).await.map_err(etcd_failure)?;
        Ok(entry.as_mut().map(|entry| std::mem::take(&mut entry.value)))
    })?;
    let value = value.map(|stored| match values.object(&stored, &a.kind, &a.store) {
        Some(object) => format!("{object:#}").into_bytes(),
        None => stored,
    });
    let value = value.map(|value| redact_value(&key, value));
    if a.store.at.json {
        let mut object = a.kind.json(&key, value.as_deref());
        if let Some(entry) = entry {
            object["create_revision"] = entry.created.into();
            object["mod_revision"] = entry.modified.into();
            object["version"] = entry.version.into();
            object["lease"] = entry.lease.map(|id| format!("{id:x}")).into();
        }
        print_json(&object);
    } else if let Some(v) = &value {
        a.kind.print_bytes(v);
        print_data(b"\n");
    }
    match value {
        Some(_) => Ok(()),
        None => Err(Failure::failed(format!("key {:?} not found", a.key))),
    }
}

pub(super) fn put(a: &PutArgs) -> Result<(), Failure> {
    if a.ttl.is_some() && !a.kind.raw && a.store.etcd.is_none() {
        return Err(Failure::usage("--ttl needs --raw or --etcd"));
    }
    let key = a.kind.read(&a.key)?;
    let value = match &a.value {
        Some(v) => a.kind.read(v)?,
        None => {
            let mut all = Vec::new();
            std::io::stdin()
                .read_to_end(&mut all)
                .context("cannot read standard input")?;
            all
        }
    };
    let ttl = match &a.ttl {
        Some(t) => parse_duration(t).map_err(Failure::usage)?.as_secs().max(1),
        None => 0,
    };
    let ts = a.store.with(a.kind.space(), async |store| match &store {
        Store::Etcd(etcd) if ttl > 0 || a.lease.is_some() => {
            let lease = if ttl > 0 {
                Some(etcd.grant(ttl).await.map_err(etcd_failure)?)
            } else {
                a.lease
            };
            let entry = Entry {
                key,
                value,
                lease,
                ..Entry::default()
            };
            etcd.put_entries(vec![entry]).await.map(Some).map_err(etcd_failure)
        }
        _ => store.put(key, value, ttl).await,
    })?;
    if a.store.at.json {
        print_json(&json!({"written": true, "commit_ts": ts}));
    }
    Ok(())
}

pub(super) fn delete(DeleteArgs { key: a, prefix, yes }: &DeleteArgs) -> Result<(), Failure> {
    let key = a.kind.read(&a.key)?;
    if *prefix {
        return super::etcd::delete_prefix(&a.store, &key, *yes);
    }
    a.store.with(a.kind.space(), async |s| s.delete(key).await)?;
    if a.store.at.json {
        print_json(&json!({"deleted": true}));
    }
    Ok(())
}

fn count(a: &ScanArgs, start: &[u8], end: &[u8]) -> Result<(), Failure> {
    let count = a.store.with(a.kind.space(), async |store| {
        if let Store::Etcd(etcd) = &store {
            return etcd
                .count(start, end, a.read.as_of.unwrap_or(0))
                .await
                .map_err(etcd_failure);
        }
        let mut count = 0;
        super::status::for_each_page(&store, (start, end), &a.read, &mut |page| count += page.len() as u64).await?;
        Ok(count)
    })?;
    super::admin::print_result(&a.store.at, &json!({"count": count}), &count.to_string());
    Ok(())
}

pub(super) fn scan(a: &ScanArgs) -> Result<(), Failure> {
    let start = a.kind.read(a.prefix.as_ref().unwrap_or(&a.start))?;
    let end = match a.prefix {
        Some(_) => prefix_end(&start),
        None => a.kind.read(a.end.as_deref().unwrap_or_default())?,
    };
    if a.count_only {
        return count(a, &start, &end);
    }
    let filter = a.only.compile(&filter_schema())?;
    rows::refuse_time_bounds(&filter)?;
    let (wanted, is_sorted) = (rows::row_limit(&filter), !filter.sort().is_empty());
    let limit = RowLimit::new(a.limit.or(filter.limit().map(|_| wanted)), DEFAULT_KEYS);
    // One extra key detects truncation.
    let capacity = wanted.min(limit.rows.saturating_add(1));
    let mut pairs = a.store.with(a.kind.space(), async |s| {
        let (mut read, mut page) = (a.read.clone(), capacity);
        if !filter.is_empty() {
            page = FILTERED_PAGE;
            // Read all pages at one timestamp.
            if read.as_of.is_none() && read.stale.is_none() {
                read.as_of = s.now().await?;
            }
        }
        let (mut from, mut found) = (start.clone(), Vec::new());
        while is_sorted || found.len() < capacity {
            let pairs = s.scan(&from, &end, page, &read).await?;
            let next = pairs.get(page - 1).map(|(key, _)| [key.as_slice(), &[0]].concat());
            let decoded = pairs.into_iter().map(|(key, stored)| {
                let object = a.values.object(&stored, &a.kind, &a.store);
                let value = redact_value(&key, object.map_or(stored, |object| object.to_string().into_bytes()));
                (key, value)
            });
            found.extend(decoded.filter(|(k, v)| a.kind.matches(&filter, k, v)));
            if is_sorted {
                found = a.kind.sorted(&filter, found);
            }
            found.truncate(capacity);
            let Some(next) = next else { break };
            from = next;
        }
        Ok(found)
    })?;
    if pairs.is_empty() {
        filter::refuse_doubtful(&filter)?;
    }
    let is_truncated = pairs.len() > limit.rows;
    pairs.truncate(limit.rows);
    for (k, v) in pairs {
        match (a.store.at.json, a.keys_only) {
            (true, true) => print_json(&a.kind.key_json(&k)),
            (true, false) => print_json(&a.kind.json(&k, Some(&v))),
            (false, keys_only) => a.kind.print_pair(&k, (!keys_only).then_some(&v)),
        }
    }
    if is_truncated {
        limit.report_cut(&format!(
            "more keys follow the first {}; raise --limit, or use `qd kv export`",
            limit.rows
        ))?;
    }
    Ok(())
}

pub(super) fn cas(a: &CasArgs) -> Result<(), Failure> {
    let (key, value) = (a.kind.read(&a.key)?, a.kind.read(&a.value)?);
    let expected = a.expect.as_ref().map(|e| a.kind.read(e)).transpose()?;
    let swap = async |store: Store| store.swap(&key, expected.as_deref(), &value).await;
    let (done, before) = a.store.with(a.kind.space(), swap)?;
    if a.store.at.json {
        let mut object = json!({"swapped": done});
        a.kind.set(&mut object, "before", before.as_deref());
        print_json(&object);
    }
    if done {
        return Ok(());
    }
    Err(Failure::failed(match before {
        Some(b) => format!("not swapped: the value is {:?}", a.kind.text(&b)),
        None => "not swapped: key not found".to_owned(),
    }))
}

fn step(text: &str) -> Result<Step, Failure> {
    let mut words = text.trim().splitn(3, char::is_whitespace);
    Ok(match (words.next(), words.next(), words.next()) {
        (Some("get"), Some(k), None) => Step::Get(k.into()),
        (Some("put"), Some(k), Some(v)) => Step::Put(k.into(), v.into()),
        (Some("delete" | "del"), Some(k), None) => Step::Delete(k.into()),
        _ => {
            return Err(Failure::usage(format!(
                "invalid step {text:?}: expected get KEY, put KEY VALUE or delete KEY"
            )));
        }
    })
}

pub(super) fn txn(a: &TxnArgs) -> Result<(), Failure> {
    let mut lines = a.steps.clone();
    if lines.is_empty() {
        let text = std::io::read_to_string(std::io::stdin()).context("cannot read standard input")?;
        lines.extend(text.lines().filter(|l| !l.trim().is_empty()).map(str::to_owned));
    }
    let steps = lines.iter().map(|l| step(l)).collect::<Result<Vec<_>, _>>()?;
    let (values, ts) = a.store.with(Space::Txn, async |s| s.txn(&steps).await)?;
    let keys = steps
        .iter()
        .filter_map(|s| if let Step::Get(key) = s { Some(key) } else { None });
    let found: Vec<_> = keys.zip(values).collect();
    let kind = KeyspaceArgs { raw: false, hex: false };
    if a.store.at.json {
        let found: Vec<Value> = found.iter().map(|(k, v)| kind.json(k, v.as_deref())).collect();
        print_json(&json!({"read": found, "commit_ts": ts}));
        return Ok(());
    }
    found.iter().for_each(|(k, v)| kind.print_pair(k, v.as_ref()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps() {
        assert!(matches!(step("put a b c"), Ok(Step::Put(k, v)) if k == b"a" && v == b"b c"));
        assert!(step("put a").is_err() && step("get").is_err() && step("get a b").is_err());
    }
}
