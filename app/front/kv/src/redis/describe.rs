//! The descriptions of nodes, keys and scans that the pane and the commands share.

use std::time::Duration;

use qd_core::{Bytes, HumanDuration};
use qd_kit::format;
use qd_kv_external::redis::{Content, Coverage, Entry, Node};
use serde_json::json;

use super::tables;

/// Labelled lines. Unknown parts are left out.
type Facts = Vec<(&'static str, String)>;

fn facts(lines: &[(&'static str, &[Option<String>])]) -> Facts {
    let join = |parts: &[Option<String>]| Vec::from_iter(parts.iter().flatten().map(String::as_str)).join(", ");
    let joined = lines
        .iter()
        .map(|(label, parts)| (*label, qd_os::text::escape_line(&join(parts))));
    joined.filter(|(_, text)| !text.is_empty()).collect()
}

pub(super) fn node(node: &Node) -> Facts {
    let row = json!(node);
    let (text, number) = (
        |name: &str| Some(row[name].as_str()?.to_owned()),
        |name: &str| row[name].as_u64(),
    );
    let count = |name, suffix| Some(format!("{}{suffix}", format::grouped(number(name)?)));
    let databases = Vec::from_iter(node.databases.iter().map(|it| {
        Some(format!(
            "{} in db {} ({} with a TTL)",
            format::grouped(it.keys),
            it.db,
            format::grouped(it.expires)
        ))
    }));
    let memory = node.memory_bytes.map(|used| match node.maxmemory_bytes {
        Some(0) => format!("{} without a limit", Bytes(used)),
        Some(limit) => format!("{} of {}", Bytes(used), Bytes(limit)),
        None => Bytes(used).to_string(),
    });
    let save = text("last_save_status").map(|status| match number("last_save_time").and_then(tables::time_text) {
        _ if status != "ok" => "the last save failed".into(),
        Some(time) => format!("saved at {time}"),
        None => "no save since its start".into(),
    });
    let uptime = number("uptime_seconds").map(|seconds| format!("up {}", format::age(seconds)));
    let ping =
        number("ping_microseconds").map(|micros| format!("ping {}", format::duration(Duration::from_micros(micros))));
    let aof = row["aof_enabled"]
        .as_bool()
        .map(|is_on| if is_on { "AOF on" } else { "AOF off" }.into());
    let fragmentation = row["fragmentation_ratio"]
        .as_f64()
        .map(|ratio| format!("fragmentation {ratio}"));
    facts(&[
        (
            "server",
            &[text("address"), text("version"), uptime, ping, text("error")],
        ),
        (
            "replica of",
            &[
                text("primary"),
                count("lag_bytes", " bytes behind"),
                count("lag_seconds", " s since its last ack"),
            ],
        ),
        ("memory", &[memory, text("maxmemory_policy"), fragmentation]),
        ("keys", &databases),
        (
            "cache",
            &[
                count("hit_percent", "% hits"),
                count("evicted_keys", " evicted"),
                count("expired_keys", " expired"),
            ],
        ),
        (
            "clients",
            &[
                count("clients", " connected"),
                count("maxclients", " allowed"),
                count("blocked_clients", " blocked"),
                count("rejected_connections", " rejected"),
            ],
        ),
        ("disk", &[save, count("unsaved_changes", " changes since"), aof]),
    ])
}

pub(super) fn entry(entry: &Entry) -> Facts {
    let unit = if matches!(entry.content, Content::Bytes(_)) {
        "byte"
    } else {
        "item"
    };
    let ttl = entry
        .info
        .ttl
        .map(|ttl| HumanDuration(Duration::from_secs(ttl.as_secs())).to_string());
    let memory = entry.info.bytes.map(|bytes| format!("{} in memory", Bytes(bytes)));
    let mut all = facts(&[
        (
            "type",
            &[
                entry.info.kind.clone(),
                entry.length.map(|it| format::plural(it, unit)),
                memory,
                entry.encoding.clone(),
            ],
        ),
        ("ttl", &[ttl.or(entry.info.expires.map(|_| "none".into()))]),
        (
            "node",
            &[
                Some(entry.node.to_string()),
                entry.slot.map(|slot| format!("slot {slot}")),
            ],
        ),
    ]);
    for group in entry.groups.iter().flatten() {
        let count = |count: Option<u64>, noun| Some(format!("{} {noun}", count?));
        let consumers = group.consumers.map(|count| format::plural(count, "consumer"));
        all.extend(facts(&[(
            "group",
            &[
                Some(group.name.clone()),
                consumers,
                count(group.pending, "pending"),
                count(group.lag, "undelivered"),
            ],
        )]));
    }
    all
}

/// Returns how much of a value was read, unless that is all.
pub(super) fn truncation(entry: &Entry) -> Option<String> {
    let length = entry.length.map_or("-".into(), format::grouped);
    entry.is_truncated.then(|| match &entry.content {
        Content::Bytes(bytes) => format!(
            "only {} of {length} bytes were read",
            format::grouped(bytes.len() as u64)
        ),
        Content::Items(items) => format!(
            "only {} of {length} items were read",
            format::grouped(items.len() as u64)
        ),
        _ => "the values of this module's type are unsupported".into(),
    })
}

pub(super) fn coverage(coverage: &Coverage) -> String {
    let text = match coverage.percent().zip(coverage.total) {
        _ if coverage.complete && coverage.total.is_none() => {
            "scanned all keys of the known nodes; without INFO, a cluster may have others".into()
        }
        _ if coverage.complete => format!("scanned all {}", format::plural(coverage.scanned, "key")),
        Some((percent, total)) => format!("scanned {percent}% of {}", format::plural(total, "key")),
        None => format!("scanned about {}", format::plural(coverage.scanned, "key")),
    };
    coverage
        .errors
        .iter()
        .fold(text, |text, error| format!("{text}; cannot scan {error}"))
}
