//! Commands that inspect and administer a cluster.

use std::time::Duration;

use qd_command::{
    Failure, ResultExt,
    output::{print_data, print_json, print_table},
};
use qd_core::Timestamp;
use qd_kv_client::{Client, ClientError};
use qd_kv_model::{Space, Ts};
use qd_kv_serve::{AdminCommand, Status};
use qd_kv_wire::rest::{RestError, fetch};
use serde_json::{Value, json};
use tonic::transport::Channel;

use super::args::{ClusterArgs, KeyspaceArgs, ListArgs, MvccArgs, NodeAction, NodeArgs, SplitArgs, StoreListArgs};

/// Timeout for an admin command. It is long because removing a node moves all its regions.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);
const STATUS_TIMEOUT: Duration = Duration::from_secs(15);

/// Sends a request to the first reachable endpoint.
pub(super) async fn try_endpoints<T>(
    at: &ClusterArgs,
    send: impl AsyncFn(&Channel) -> Result<T, RestError>,
) -> Result<T, Failure> {
    let (dialer, mut last) = (at.tls.dialer().map_err(Failure::usage)?, String::new());
    // The first endpoint may belong to another cluster than the rest.
    let cluster = if at.pd.len() > 1 {
        Some(at.connect().await?.cluster())
    } else {
        None
    };
    for endpoint in &at.pd {
        if let Some(cluster) = cluster {
            match Client::connect(std::slice::from_ref(endpoint), dialer.clone(), None).await {
                Ok(client) if client.cluster() == cluster => {}
                other => {
                    last = other.map_or_else(|e| e.to_string(), |_| format!("{endpoint} is not in cluster {cluster}"));
                    continue;
                }
            }
        }
        match send(&dialer.channel_to(endpoint).map_err(Failure::usage)?).await {
            Err(RestError::Unavailable(why)) => last = why,
            done => return done.map_err(Failure::failed),
        }
    }
    if last.starts_with(qd_kv_wire::dial::CONNECT_ERROR_PREFIX) {
        last += "; start a cluster with qd kv serve, or name one with --pd";
    }
    Err(Failure::failed(last))
}

fn request(at: &ClusterArgs, path: &str, command: Option<&AdminCommand>) -> Result<String, Failure> {
    let body = command.map(|command| json!(command).to_string());
    let timeout = if body.is_some() {
        COMMAND_TIMEOUT
    } else {
        STATUS_TIMEOUT
    };
    let send = async |channel: &Channel| fetch(channel, path, body.clone(), timeout).await;
    super::runtime(1)?.block_on(try_endpoints(at, send))
}

fn with_client<T>(at: &ClusterArgs, work: impl AsyncFnOnce(Client) -> Result<T, ClientError>) -> Result<T, Failure> {
    super::runtime(1)?.block_on(async { Ok(work(at.connect().await?).await?) })
}

pub(super) fn fetch_status(at: &ClusterArgs) -> Result<Status, Failure> {
    serde_json::from_str(&request(at, "/status", None)?).context("invalid status response")
}

pub(super) fn print_result(at: &ClusterArgs, json: &Value, message: &str) {
    if at.json {
        print_json(json);
    } else {
        print_data(&format!("{message}\n"));
    }
}

pub(super) fn run_command(at: &ClusterArgs, command: &AdminCommand) -> Result<(), Failure> {
    let message = request(at, "/order", Some(command))?;
    print_result(at, &json!({"done": message}), &message);
    Ok(())
}

/// A row of a list, in both of its forms.
pub(super) struct Row {
    pub(super) json: Value,
    pub(super) cells: Vec<String>,
}

/// Prints JSON lines or a table.
pub(super) fn print_rows(at: &ClusterArgs, header: &[&str], rows: Vec<Row>) {
    if at.json {
        rows.iter().for_each(|row| print_json(&row.json));
    } else {
        print_table(header, &Vec::from_iter(rows.into_iter().map(|row| row.cells)));
    }
}

pub(super) fn mvcc(a: &MvccArgs) -> Result<(), Failure> {
    let kind = KeyspaceArgs { raw: false, hex: a.hex };
    let (key, filter) = (kind.read(&a.key)?, a.only.within(&a.time)?);
    let mut rows = Vec::new();
    for line in request(&a.at, "/order", Some(&AdminCommand::Mvcc { key: hex::encode(&key) }))?.lines() {
        let mut v: Value = serde_json::from_str(line).map_err(Failure::failed)?;
        let value = v["value"].as_str().and_then(|digits| hex::decode(digits).ok());
        let value = value.map(|value| crate::secrets::redact_value(&key, value));
        kind.set(&mut v, "value", value.as_deref());
        let cells = vec![
            v["commit_ts"].to_string(),
            v["start_ts"].to_string(),
            v["kind"].as_str().unwrap_or_default().to_owned(),
            kind.cell(&value.unwrap_or_default()),
        ];
        rows.push(Row { json: v, cells });
    }
    let time = |row: &Row| {
        // A lock has no commit timestamp.
        let commit_ts = row.json["commit_ts"].as_u64().filter(|ts| *ts > 0);
        let ts = commit_ts.or(row.json["start_ts"].as_u64())?;
        Some(Timestamp(0).after(Duration::from_millis(Ts(ts).physical_ms())))
    };
    let is_truncated = rows.len() >= qd_kv_serve::MAX_LISTED_VERSIONS;
    let rows = filter.select_timed(rows, |row| row.json.clone(), time)?;
    print_rows(&a.at, &["COMMIT TS", "START TS", "KIND", "VALUE"], rows);
    if is_truncated {
        return Err(crate::limit::incomplete(&format!(
            "only the newest {} versions were read",
            qd_kv_serve::MAX_LISTED_VERSIONS
        )));
    }
    Ok(())
}

/// Formats a hex-encoded storage key as its client wrote it, with `raw:` before a raw key.
fn key(digits: &str) -> String {
    let Ok(stored) = hex::decode(digits) else {
        return digits.to_owned();
    };
    if stored.is_empty() {
        return "-".to_owned();
    }
    let text = |k: Vec<u8>| {
        if k.iter().all(u8::is_ascii_graphic) {
            String::from_utf8_lossy(&k).into_owned()
        } else {
            format!("0x{}", hex::encode(&k))
        }
    };
    match (Space::Txn.user_key(&stored), Space::Raw.user_key(&stored)) {
        (Some(k), _) => text(k),
        (_, Some(k)) => format!("raw:{}", text(k)),
        _ => format!("0x{digits}"),
    }
}

pub(super) fn print_status(s: &Status) {
    let oracle = s.timestamps_by.map_or("none".to_owned(), |n| format!("node {n}"));
    let (cluster, address) = (s.cluster, &s.address);
    print_data(&format!(
        "\ncluster {cluster} at {address}; timestamp oracle: {oracle}\n\n"
    ));
    let mut rows = Vec::new();
    for n in &s.nodes {
        // A node that does not run, or has not synced yet, has only zeros in their place.
        let if_known = |text: String| if n.log_syncs == 0 { "-".to_owned() } else { text };
        rows.push(vec![
            n.node.to_string(),
            n.why
                .as_ref()
                .map_or_else(|| n.state.clone(), |w| format!("{}: {w}", n.state)),
            n.regions.to_string(),
            n.leads.to_string(),
            if_known(n.log_syncs.to_string()),
            if_known(n.log_entries.to_string()),
            if_known(format!("{:.1} ms", n.sync_micros as f64 / 1000.0)),
        ]);
    }
    print_table(
        &[
            "NODE",
            "STATE",
            "REGIONS",
            "LEADERS",
            "SYNCS",
            "ENTRIES",
            "SYNC LATENCY",
        ],
        &rows,
    );
    print_data("\n");
    let mut rows = Vec::new();
    for r in &s.regions {
        let peers = r.peers.iter().map(|p| {
            let progress = p
                .says
                .map_or_else(|| "no response".to_owned(), |s| format!("{}/{}", s.applied, s.last));
            match p.role.as_str() {
                "voter" => format!("{}: {progress}", p.node),
                role => format!("{}: {progress} {role}", p.node),
            }
        });
        rows.push(vec![
            r.region.to_string(),
            key(&r.start),
            key(&r.end),
            r.leader.map_or_else(|| "none".to_owned(), |n| n.to_string()),
            peers.collect::<Vec<_>>().join(", "),
        ]);
    }
    let header = ["REGION", "START KEY", "END KEY", "LEADER", "PEERS (node: applied/log)"];
    print_table(&header, &rows);
    if !s.slow.is_empty() {
        print_data("\n");
        let newest = s.slow.iter().rev().take(5).map(|r| {
            let (duration, age) = (format!("{} ms", r.millis), format!("{} s", r.age_seconds));
            vec![r.method.clone(), duration, age]
        });
        print_table(&["SLOW REQUEST", "DURATION", "AGE"], &newest.collect::<Vec<_>>());
    }
}

pub(super) fn members(StoreListArgs { only, store }: &StoreListArgs) -> Result<(), Failure> {
    let (at, mut rows) = (&store.at, Vec::new());
    for s in with_client(at, async |c| c.stores().await)? {
        let states = [if s.is_up() { "up" } else { "down" }, "offline", "gone"];
        let state = *states.get(s.state as usize).unwrap_or(&"?");
        let json = json!({"node": s.id, "address": s.address, "up": s.is_up(), "state": state, "version": s.version});
        let cells = vec![s.id.to_string(), s.address, state.to_owned(), s.version];
        rows.push(Row { json, cells });
    }
    let rows = only.select(rows, |row| row.json.clone())?;
    print_rows(at, &["NODE", "ADDRESS", "STATE", "VERSION"], rows);
    Ok(())
}

pub(super) fn regions(ListArgs { only, at }: &ListArgs) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for r in with_client(at, async |c| c.regions().await)? {
        let Some(region) = r.region else { continue };
        let leader = r.leader.map(|l| l.store_id);
        let nodes: Vec<u64> = region.peers.iter().map(|p| p.store_id).collect();
        let (start, end) = (hex::encode(&region.start_key), hex::encode(&region.end_key));
        let json = json!({"region": region.id, "start": start, "end": end, "leader": leader, "nodes": nodes});
        let cells = vec![
            region.id.to_string(),
            key(&start),
            key(&end),
            leader.map_or_else(|| "none".to_owned(), |n| n.to_string()),
            nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(","),
        ];
        rows.push(Row { json, cells });
    }
    let rows = only.select(rows, |row| row.json.clone())?;
    print_rows(at, &["REGION", "START KEY", "END KEY", "LEADER", "PEERS"], rows);
    Ok(())
}

pub(super) fn split(a: &SplitArgs) -> Result<(), Failure> {
    for key in &a.keys {
        let (key, raw) = (hex::encode(a.kind.read(key)?), a.kind.raw);
        run_command(&a.at, &AdminCommand::Split { key, raw })?;
    }
    Ok(())
}

pub(super) fn node(a: &NodeArgs) -> Result<(), Failure> {
    let node = a.node;
    let command = match a.act {
        NodeAction::Pause => AdminCommand::Pause { node },
        NodeAction::Resume => AdminCommand::Resume { node },
        NodeAction::Kill => AdminCommand::Kill { node },
        NodeAction::Start => AdminCommand::Start { node },
        NodeAction::Isolate => AdminCommand::Isolate { node },
        NodeAction::Heal => AdminCommand::Heal { node },
    };
    run_command(&a.at, &command)
}
