//! The commands that read and write keys.

use std::{
    collections::HashSet,
    io::{IsTerminal, Read},
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use qd_command::{
    Failure, ResultExt,
    filter::JsonFields,
    output::{print_data, print_json, print_stderr},
    rows,
};
use qd_core::{
    Schema,
    filter::{FieldType, TextSearch},
};
use qd_kv_external::redis::{
    Content, Coverage, Entry, Error, KeyChange, MAX_VALUE_BYTES, Scan, ScanDetail, Usage, prefix_pattern,
};
use qd_kv_model::parse_hex_input;
use serde_json::{Value, json};

use super::{
    Invocation,
    args::{KeyArgs, ScanArgs, UsageArgs},
    nodes::print_facts,
};
use crate::{
    limit::{DEFAULT_KEYS, RowLimit, incomplete},
    pane::value::{key_text, parse_key},
    redis::{
        describe,
        patterns::{parse_glob, parse_prefix},
        tables,
    },
    secrets,
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

impl KeyArgs {
    fn decode(&self, text: &str) -> Result<Vec<u8>, Failure> {
        if self.hex {
            parse_hex_input(text).map_err(Failure::usage)
        } else {
            Ok(text.into())
        }
    }

    fn encode(&self, bytes: &[u8]) -> Vec<u8> {
        if self.hex {
            hex::encode(bytes).into()
        } else {
            bytes.into()
        }
    }

    /// Returns the value to write, from the argument or else from standard input.
    pub(super) fn value(&self, argument: Option<&str>) -> Result<Vec<u8>, Failure> {
        argument.map_or_else(
            || {
                let mut all = Vec::new();
                std::io::stdin()
                    .read_to_end(&mut all)
                    .context("cannot read standard input")
                    .map(|_| all)
            },
            |text| self.decode(text),
        )
    }

    fn object(&self, names: &[&str], words: &[Vec<u8>]) -> Value {
        let mut object = json!({});
        for (name, word) in names.iter().zip(words) {
            tables::set_bytes(&mut object, name, &self.encode(word));
        }
        object
    }

    fn item_json(&self, kind: Option<&str>, words: &[Vec<u8>]) -> Value {
        match (kind, words) {
            (Some("hash"), _) => self.object(&["field", "value"], words),
            (Some("stream"), [id, fields @ ..]) => {
                let fields = Vec::from_iter(fields.chunks(2).map(|pair| self.object(&["field", "value"], pair)));
                json!({"id": String::from_utf8_lossy(id), "fields": fields})
            }
            _ => self.object(&["value", "score"], words),
        }
    }

    fn entry_json(&self, entry: &Entry) -> Value {
        let mut info = entry.info.clone();
        info.key = self.encode(&info.key);
        let mut row = tables::key_row(&info);
        row["node"] = json!(entry.node);
        row["slot"] = json!(entry.slot);
        row["encoding"] = json!(entry.encoding);
        row["length"] = json!(entry.length);
        row["groups"] = json!(entry.groups);
        row
    }
}

fn filter_schema() -> Schema {
    Schema::empty()
        .with("key", FieldType::Any, "the key")
        .with("type", FieldType::Keyword, "its type")
        .with("memory_bytes", FieldType::Bytes, "its memory")
        .with("expires", FieldType::Bool, "whether it has a TTL")
        .with("ttl_milliseconds", FieldType::Number, "its remaining time")
        .with_text_search(TextSearch::Always)
}

/// Reports how much a scan covered. Fails if a node is missing from it.
fn finish(coverage: &Coverage, note: &str) -> Result<(), Failure> {
    print_stderr(&(describe::coverage(coverage) + note));
    Failure::check_status((!coverage.errors.is_empty()).into())
}

/// As [`finish`], and also fails if the scan was interrupted, since any other key could belong at the top.
fn finish_ranking(coverage: &Coverage, args: &UsageArgs) -> Result<(), Failure> {
    finish(coverage, "")?;
    let has_sample = args.sample.is_some_and(|sample| coverage.scanned >= sample);
    if coverage.complete || has_sample {
        Ok(())
    } else {
        Err(incomplete(""))
    }
}

impl Invocation<'_> {
    /// Connects, and returns the database of the keys.
    pub(super) fn database(&self) -> Result<u32, Failure> {
        if self.args.node.is_some() {
            return Err(Failure::usage(
                "--node is unsupported for keys: the address decides which node has them",
            ));
        }
        self.connect().map(|()| self.client.config().db)
    }

    /// Returns the key that the user names: the text itself, or the binary key that is listed as that text.
    fn find_key(&self, db: u32, args: &KeyArgs) -> Result<Vec<u8>, Failure> {
        let literal = args.decode(&args.key)?;
        let binary = parse_key(&args.key);
        let is_listed_with_escapes = key_text(&binary).as_bytes() != binary;
        if args.hex || binary == literal || !is_listed_with_escapes {
            return Ok(literal);
        }
        let exists = |key: &[u8]| match self.client.value(db, key, 0, 0) {
            Ok(entry) => Ok(entry.is_some()),
            // An ACL may admit only one of the two. The command itself reports any error about the chosen key.
            Err(Error::Server { .. }) => Ok(false),
            Err(error) => Err(self.failure(error)),
        };
        if !exists(&binary)? {
            Ok(literal)
        } else if !exists(&literal)? {
            Ok(binary)
        } else {
            Err(Failure::usage(format!(
                "two keys are listed as `{}`: use --hex with {} for the binary one, or with {}",
                key_text(&literal),
                hex::encode(&binary),
                hex::encode(&literal)
            )))
        }
    }

    pub(super) fn change_key(&self, args: &KeyArgs, change: &KeyChange) -> Result<(), Failure> {
        let db = self.database()?;
        self.apply(self.client.plan_key(db, &self.find_key(db, args)?, change))
    }

    fn entry(&self, args: &KeyArgs, max_items: u64, max_bytes: u64) -> Result<Entry, Failure> {
        let db = self.database()?;
        let entry = self.client.value(db, &self.find_key(db, args)?, max_items, max_bytes);
        entry
            .map_err(|it| self.failure(it))?
            .ok_or_else(|| Failure::failed(format!("key {:?} not found in db {db}", args.key)))
    }

    pub(super) fn describe(&self, args: &KeyArgs) -> Result<(), Failure> {
        let entry = self.entry(args, 0, 0)?;
        if self.args.json {
            print_json(&args.entry_json(&entry));
        } else {
            print_facts(&describe::entry(&entry));
        }
        Ok(())
    }

    pub(super) fn get(&self, args: &KeyArgs, limit: Option<usize>) -> Result<(), Failure> {
        let limit = RowLimit::new(limit, DEFAULT_KEYS);
        let mut entry = self.entry(args, limit.rows as u64, MAX_VALUE_BYTES)?;
        match &mut entry.content {
            Content::Bytes(bytes) => *bytes = secrets::redact_value(&entry.info.key, std::mem::take(bytes)),
            Content::Items(items) => {
                for words in items {
                    secrets::redact_item(&entry.info.key, entry.info.kind.as_deref(), words);
                }
            }
            _ => {}
        }
        let print_line = |words: &[Vec<u8>]| {
            print_data(&Vec::from_iter(words.iter().map(|word| args.encode(word))).join(&b'\t'));
            print_data("\n");
        };
        let (mut row, kind) = (args.entry_json(&entry), entry.info.kind.as_deref());
        (row["truncated"], row["value"], row["items"]) = (entry.is_truncated.into(), Value::Null, Value::Null);
        match (&entry.content, self.args.json) {
            (Content::Bytes(bytes), true) => tables::set_bytes(&mut row, "value", &args.encode(bytes)),
            (Content::Bytes(bytes), false) => print_line(std::slice::from_ref(bytes)),
            (Content::Items(items), true) => {
                row["items"] = items.iter().map(|words| args.item_json(kind, words)).collect()
            }
            (Content::Items(items), false) => items.iter().for_each(|words| print_line(words)),
            _ => {}
        }
        if self.args.json {
            print_json(&row);
        }
        match (describe::truncation(&entry), &entry.content) {
            (Some(text), Content::Items(items)) if items.len() == limit.rows => {
                limit.report_cut(&format!("{text}; `qd kv redis get --limit N` reads more"))
            }
            (text, _) => text.map_or(Ok(()), |text| Err(Failure::failed(text))),
        }
    }

    fn start_scan(&self, pattern: &[u8], detail: ScanDetail) -> Result<Scan, Failure> {
        Scan::new(&self.client, self.database()?, pattern, detail).map_err(|error| self.failure(error))
    }

    pub(super) fn scan(&self, args: &ScanArgs) -> Result<(), Failure> {
        let prefix = KeyArgs {
            key: args.prefix.clone().unwrap_or_default(),
            hex: args.hex,
        };
        let pattern = match args.glob.as_ref().or(args.pattern.as_ref()) {
            Some(glob) => parse_glob(glob),
            None if args.hex => prefix_pattern(&prefix.decode(&prefix.key)?),
            None => prefix_pattern(&parse_prefix(&prefix.key)),
        };
        let filter = args.only.compile(&filter_schema())?;
        rows::refuse_time_bounds(&filter)?;
        rows::refuse_sort(&filter)?;
        let detail = if (args.keys_only || args.count_only) && filter.is_empty() {
            ScanDetail::Names
        } else {
            ScanDetail::Sizes
        };
        let flag_limit = if args.count_only { Some(usize::MAX) } else { args.limit };
        let filter_limit = filter.limit().map(|_| rows::row_limit(&filter));
        let row_limit = RowLimit::new(flag_limit.into_iter().chain(filter_limit).min(), DEFAULT_KEYS);
        let (mut scan, limit) = (self.start_scan(&pattern, detail)?, row_limit.rows);
        let is_terminal = std::io::stdout().is_terminal();
        scan.kind.clone_from(&args.kind);
        let (mut seen, mut table) = (HashSet::new(), Vec::new());
        while seen.len() <= limit
            && let Some(keys) = scan.next_batch(&self.client)
        {
            for mut info in keys {
                info.key = prefix.encode(&info.key);
                let row = tables::key_row(&info);
                if !qd_command::redact::matches(&filter, &JsonFields(&row))
                    || !seen.insert(info.key.clone())
                    || seen.len() > limit
                    || args.count_only
                {
                } else if self.args.json {
                    print_json(&row);
                } else if args.keys_only && is_terminal {
                    print_data(&(key_text(&info.key) + "\n"));
                } else if args.keys_only {
                    print_data(&[&info.key[..], b"\n"].concat());
                } else {
                    table.push(row);
                }
            }
        }
        if args.count_only {
            let count = seen.len().min(limit);
            print_json(&if self.args.json {
                json!({"count": count})
            } else {
                json!(count)
            });
        } else if !table.is_empty() {
            table.sort_by(|a, b| a["key"].as_str().cmp(&b["key"].as_str()));
            print_data(&tables::text(tables::KEYS, &table));
        }
        if seen.len() <= limit {
            return finish(&scan.coverage, &format!("; {} matched", seen.len()));
        }
        finish(&scan.coverage, "")?;
        row_limit.report_cut(&format!("stopped at {limit} matches, and --limit lists more"))
    }

    fn usage(&self, args: &UsageArgs, detail: ScanDetail) -> Result<(Usage, Coverage), Failure> {
        if !args.delimiter.is_ascii() {
            return Err(Failure::usage("invalid --delimiter: expected one ASCII character"));
        }
        let prefix = parse_prefix(&args.prefix);
        let mut scan = self.start_scan(&prefix_pattern(&prefix), detail)?;
        let mut usage = Usage::new(&prefix, args.delimiter as u8);
        let (stop, mut reported) = (qd_command::stop_flag()?, Instant::now());
        while !stop.load(Ordering::Relaxed)
            && args.sample.is_none_or(|sample| scan.coverage.scanned < sample)
            && let Some(keys) = scan.next_batch(&self.client)
        {
            keys.into_iter().for_each(|key| usage.add(key));
            if reported.elapsed() > PROGRESS_INTERVAL && std::io::stderr().is_terminal() {
                print_stderr(&format!(
                    "{}; Ctrl-C prints the result so far",
                    describe::coverage(&scan.coverage)
                ));
                reported = Instant::now();
            }
        }
        Ok((usage, scan.coverage))
    }

    pub(super) fn prefixes(&self, args: &UsageArgs) -> Result<(), Failure> {
        let (usage, coverage) = self.usage(args, ScanDetail::Sizes)?;
        let limit = RowLimit::ranking(args.limit);
        let rows = Vec::from_iter(tables::prefix_rows(&usage).into_iter().take(limit.rows));
        if self.args.json {
            print_json(&json!({"coverage": coverage, "prefixes": rows}));
        } else {
            print_data(&tables::text(tables::PREFIXES, &rows));
        }
        finish_ranking(&coverage, args)?;
        if usage.prefixes.len() > Usage::MAX_PREFIXES {
            return Err(incomplete(&format!(
                "only the first {} prefixes were counted separately; name a prefix, or another --delimiter",
                Usage::MAX_PREFIXES
            )));
        } else if usage.prefixes.len() > limit.rows {
            limit.report_cut("--limit lists more prefixes")?;
        }
        Ok(())
    }

    pub(super) fn top_keys(&self, args: &UsageArgs, detail: ScanDetail) -> Result<(), Failure> {
        let (usage, coverage) = self.usage(args, detail)?;
        if usage
            .top
            .first()
            .is_some_and(|key| key.bytes.or(key.frequency).is_none())
        {
            return Err(Failure::failed("cannot rank the keys: the server refuses MEMORY USAGE"));
        }
        let limit = RowLimit::ranking(args.limit).capped(Usage::MAX_TOP_KEYS);
        let rows = Vec::from_iter(usage.top.iter().take(limit.rows).map(tables::key_row));
        if self.args.json {
            print_json(&json!({"coverage": coverage, "keys": rows}));
        } else {
            let frequency = (detail == ScanDetail::Frequencies).then_some(tables::FREQUENCY);
            print_data(&tables::text(&[tables::KEYS, frequency.as_slice()].concat(), &rows));
        }
        finish_ranking(&coverage, args)?;
        let total: u64 = usage.prefixes.values().map(|sums| sums.keys).sum();
        if total > limit.rows as u64 {
            limit.report_cut(&format!(
                "listed the top {} of {total} keys; --limit lists up to {}",
                limit.rows,
                Usage::MAX_TOP_KEYS
            ))?;
        }
        Ok(())
    }
}
