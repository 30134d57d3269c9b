//! Commands that look at a cluster and give it orders.

use std::time::Duration;

use qd_kv_client::{Client, ClientError};
use qd_kv_model::{Space, hex, unhex};
use qd_kv_serve::{Order, Status};
use qd_kv_wire::rest::{RestError, fetch};
use serde_json::{Value, json};
use tonic::transport::Channel;

use super::args::{CheckArgs, Kind, MvccArgs, NodeAct, NodeArgs, SplitArgs, Where};
use super::output::print;
use crate::Failure;

/// How long an order may take: that for a node moves all its regions.
const PATIENCE: Duration = Duration::from_secs(3600);

/// Asks the first endpoint that can be reached.
pub(super) async fn at_any<T>(at: &Where, ask: impl AsyncFn(&Channel) -> Result<T, RestError>) -> Result<T, Failure> {
    let (dialer, mut last) = (at.tls.dialer()?, String::new());
    for endpoint in &at.pd {
        match ask(&dialer.channel_to(endpoint)?).await {
            Err(RestError::Unavailable(why)) => last = why,
            done => return done.map_err(Failure::failed),
        }
    }
    if last.starts_with(qd_kv_wire::dial::UNREACHED) {
        last += "; start a cluster with qd kv serve, or name one with --pd";
    }
    Err(Failure::failed(last))
}

fn ask(at: &Where, path: &str, order: Option<&Order>) -> Result<String, Failure> {
    let body = order.map(|o| json!(o).to_string());
    super::runtime(1)?.block_on(at_any(at, async |channel| {
        fetch(channel, path, body.clone(), PATIENCE).await
    }))
}

fn with<T>(at: &Where, work: impl AsyncFnOnce(Client) -> Result<T, ClientError>) -> Result<T, Failure> {
    super::runtime(1)?.block_on(async { Ok(work(at.connect().await?).await?) })
}

fn look(at: &Where) -> Result<Status, Failure> {
    serde_json::from_str(&ask(at, "/status", None)?)
        .map_err(|e| Failure::failed(format!("the status cannot be read: {e}")))
}

/// Gives an order and prints what came of it.
pub(super) fn order(at: &Where, order: &Order) -> Result<(), Failure> {
    let said = ask(at, "/order", Some(order))?;
    print(&if at.json {
        format!("{}\n", json!({"done": said}))
    } else {
        said + "\n"
    });
    Ok(())
}

/// `qd kv mvcc`.
pub(super) fn mvcc(a: &MvccArgs) -> Result<(), Failure> {
    let kind = Kind { raw: false, hex: a.hex };
    let key = kind.read(&a.key)?;
    let mut rows = vec![row(["COMMIT TS", "START TS", "KIND", "VALUE"])];
    for line in ask(&a.at, "/order", Some(&Order::Mvcc { key: hex(&key) }))?.lines() {
        let mut v: Value = serde_json::from_str(line).map_err(Failure::failed)?;
        let value = v["value"].as_str().and_then(|digits| unhex(digits).ok());
        if a.at.json {
            v["value"] = kind.json(&key, value.as_deref())["value"].take();
            print(&format!("{v}\n"));
        }
        rows.push(vec![
            v["commit_ts"].to_string(),
            v["start_ts"].to_string(),
            v["kind"].as_str().unwrap_or_default().to_owned(),
            kind.cell(&value.unwrap_or_default()),
        ]);
    }
    if !a.at.json {
        table(&rows);
    }
    Ok(())
}

/// A stored key for people: as its client says it, with what it is.
fn key(digits: &str) -> String {
    let Ok(stored) = unhex(digits) else {
        return digits.to_owned();
    };
    if stored.is_empty() {
        return "-".to_owned();
    }
    let text = |k: Vec<u8>| {
        let plain = k.iter().all(|b| b.is_ascii_graphic());
        if plain {
            String::from_utf8_lossy(&k).into_owned()
        } else {
            format!("0x{}", hex(&k))
        }
    };
    match (Space::Txn.shown(&stored), Space::Raw.shown(&stored)) {
        (Some(k), _) => text(k),
        (_, Some(k)) => format!("raw:{}", text(k)),
        _ => format!("0x{digits}"),
    }
}

/// Columns as wide as they need to be.
fn table(rows: &[Vec<String>]) {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |c: usize| rows.iter().filter_map(|r| r.get(c)).map(|t| t.chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|c| width(c).unwrap_or(0)).collect();
    for r in rows {
        let cells = r.iter().zip(&widths).map(|(t, w)| format!("{t:<w$}"));
        print(&format!("{}\n", cells.collect::<Vec<_>>().join("  ").trim_end()));
    }
}

fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.map(str::to_owned).to_vec()
}

/// `qd kv status`.
pub(super) fn status(at: &Where) -> Result<(), Failure> {
    let s = look(at)?;
    if at.json {
        print(&format!("{}\n", serde_json::to_string(&s).map_err(Failure::failed)?));
        return Ok(());
    }
    let by = s
        .timestamps_by
        .map_or_else(|| "nobody now".to_owned(), |n| format!("node {n}"));
    print(&format!(
        "cluster {} at {}; timestamps by {by}\n\n",
        s.cluster, s.address
    ));
    let mut rows = vec![row(["NODE", "STATE", "REGIONS", "LEADS", "SYNCS", "ENTRIES", "A SYNC"])];
    for n in &s.nodes {
        rows.push(vec![
            n.node.to_string(),
            n.why
                .as_ref()
                .map_or_else(|| n.state.clone(), |w| format!("{}: {w}", n.state)),
            n.regions.to_string(),
            n.leads.to_string(),
            n.log_syncs.to_string(),
            n.log_entries.to_string(),
            format!("{:.1} ms", n.sync_micros as f64 / 1000.0),
        ]);
    }
    table(&rows);
    print("\n");
    let mut rows = vec![row(["REGION", "FROM", "TO", "LEADER", "PEERS (node: applied/log)"])];
    for r in &s.regions {
        let peers = r.peers.iter().map(|p| {
            let says = p
                .says
                .map_or_else(|| "silent".to_owned(), |s| format!("{}/{}", s.applied, s.last));
            let role = if p.role == "voter" {
                String::new()
            } else {
                format!(" {}", p.role)
            };
            format!("{}: {says}{role}", p.node)
        });
        rows.push(vec![
            r.region.to_string(),
            key(&r.start),
            key(&r.end),
            r.leader.map_or_else(|| "none".to_owned(), |n| n.to_string()),
            peers.collect::<Vec<_>>().join(", "),
        ]);
    }
    table(&rows);
    if !s.slow.is_empty() {
        print("\n");
        let newest = s.slow.iter().rev().take(5).map(|r| {
            vec![
                r.method.clone(),
                format!("{} ms", r.millis),
                format!("{} s", r.age_seconds),
            ]
        });
        table(
            &[row(["SLOW REQUEST", "TOOK", "AGO"])]
                .into_iter()
                .chain(newest)
                .collect::<Vec<_>>(),
        );
    }
    Ok(())
}

/// `qd kv members`.
pub(super) fn members(at: &Where) -> Result<(), Failure> {
    let all = with(at, async |c| c.stores().await)?;
    if at.json {
        for s in &all {
            let up = s.is_up();
            print(&format!(
                "{}\n",
                json!({"node": s.id, "address": s.address, "up": up, "version": s.version})
            ));
        }
        return Ok(());
    }
    let mut rows = vec![row(["NODE", "ADDRESS", "STATE", "VERSION"])];
    for s in all {
        let state = [if s.is_up() { "up" } else { "down" }, "offline", "gone"]
            .get(s.state as usize)
            .copied()
            .unwrap_or("?");
        rows.push(vec![s.id.to_string(), s.address, state.to_owned(), s.version]);
    }
    table(&rows);
    Ok(())
}

/// `qd kv regions`.
pub(super) fn regions(at: &Where) -> Result<(), Failure> {
    let all = with(at, async |c| c.regions().await)?;
    let mut rows = vec![row(["REGION", "FROM", "TO", "LEADER", "PEERS"])];
    for r in all {
        let Some(region) = r.region else { continue };
        let leader = r.leader.map(|l| l.store_id);
        let nodes: Vec<u64> = region.peers.iter().map(|p| p.store_id).collect();
        let (start, end) = (hex(&region.start_key), hex(&region.end_key));
        if at.json {
            print(&format!(
                "{}\n",
                json!({"region": region.id, "start": start, "end": end, "leader": leader, "nodes": nodes})
            ));
            continue;
        }
        rows.push(vec![
            region.id.to_string(),
            key(&start),
            key(&end),
            leader.map_or_else(|| "none".to_owned(), |n| n.to_string()),
            nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(","),
        ]);
    }
    if !at.json {
        table(&rows);
    }
    Ok(())
}

/// `qd kv split`.
pub(super) fn split(a: &SplitArgs) -> Result<(), Failure> {
    for k in &a.keys {
        let o = Order::Split {
            key: hex(&a.kind.read(k)?),
            raw: a.kind.raw,
        };
        order(&a.at, &o)?;
    }
    Ok(())
}

/// `qd kv check`.
pub(super) fn check(a: &CheckArgs) -> Result<(), Failure> {
    let mut regions = a.regions.clone();
    if regions.is_empty() {
        regions.extend(look(&a.at)?.regions.iter().map(|r| r.region));
    }
    for region in regions {
        order(&a.at, &Order::Check { region })?;
    }
    Ok(())
}

/// `qd kv node`.
pub(super) fn node(a: &NodeArgs) -> Result<(), Failure> {
    let node = a.node;
    let o = match a.act {
        NodeAct::Pause => Order::Pause { node },
        NodeAct::Resume => Order::Resume { node },
        NodeAct::Kill => Order::Kill { node },
        NodeAct::Start => Order::Start { node },
        NodeAct::Isolate => Order::Isolate { node },
        NodeAct::Heal => Order::Heal { node },
    };
    order(&a.at, &o)
}
