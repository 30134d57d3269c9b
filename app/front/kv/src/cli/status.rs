//! `qd kv status`, `health` and `usage`, and the members of etcd.

use std::time::Duration;

use qd_command::{
    Failure,
    output::{print_data, print_json},
};
use qd_core::Bytes;
use qd_kit::format;
use qd_kv_serve::Status;
use qd_kv_view::{
    Backend, CanWrite, ClusterStatus, Entry, Node, NodeState, Observations, Peer, Region, ReplicaState, Role, Usage,
    Verdict, after, prefix_end,
};
use serde_json::json;

use super::{
    admin::{self, Row, print_rows},
    args::{ReadArgs, StoreArgs, StoreListArgs, UsageArgs},
    attached::Attached,
    check::observe_own,
    store::{Store, etcd_failure},
};
use crate::limit::{RowLimit, incomplete};
use crate::{
    pane::{key_text, role_text},
    verdict,
};

const OWN_PROGRAM: &str = "qd-kv";
/// How long error counters above zero are watched, as for the other stores.
const WATCH_TIME: Duration = Duration::from_secs(1);

pub(super) enum Source {
    Own(Status),
    External(Attached),
}

impl Source {
    pub(super) fn read(store: &StoreArgs) -> Result<Self, Failure> {
        if store.etcd.is_some() {
            return Attached::open(store).map(Self::External);
        }
        admin::fetch_status(&store.at).map(Self::Own).or_else(|failure| {
            // TiKV's PD does not serve our status.
            let is_tikv = |found: &Attached| found.status.cluster != 0 && !found.seen.is_own_store;
            Attached::open(store)
                .ok()
                .filter(is_tikv)
                .map(Self::External)
                .ok_or(failure)
        })
    }

    fn verdict(&self, store: &StoreArgs) -> (&'static str, Verdict) {
        match self {
            Self::Own(status) => (OWN_PROGRAM, own_verdict(status, &observe_own(&store.at, WATCH_TIME))),
            Self::External(found) => (found.status.program(&found.seen), found.status.verdict(&found.seen)),
        }
    }
}

fn own_verdict(status: &Status, seen: &Observations) -> Verdict {
    let nodes = status.nodes.iter().map(|node| Node {
        id: node.node,
        name: format!("node {}", node.node),
        state: match (node.state.as_str(), node.why.clone()) {
            ("up", None) => NodeState::Up,
            ("up", Some(_)) => NodeState::CutOff(Vec::new()),
            ("paused", _) => NodeState::Paused,
            ("waiting", _) => NodeState::Starting,
            (_, Some(cause)) => NodeState::Failed(cause),
            (_, None) => NodeState::Lost("no response".to_owned()),
        },
        sync: Some(Duration::from_micros(node.sync_micros)),
        ..Node::default()
    });
    let regions = status.regions.iter().map(|region| Region {
        id: region.region,
        leader: region
            .peers
            .iter()
            .find(|peer| Some(peer.node) == region.leader)
            .map(|peer| peer.peer),
        peers: Vec::from_iter(region.peers.iter().map(|peer| Peer {
            id: peer.peer,
            node: peer.node,
            role: if peer.role == "learner" {
                Role::Learner
            } else {
                Role::Voter
            },
            own: peer.says.map(|own| ReplicaState {
                commit: own.commit,
                applied: own.applied,
                ..ReplicaState::default()
            }),
            progress: None,
        })),
        ..Region::default()
    });
    ClusterStatus {
        name: status.address.clone(),
        nodes: nodes.collect(),
        regions: regions.collect(),
        ..ClusterStatus::default()
    }
    .verdict(seen)
}

fn exit_status(verdict: &Verdict) -> Result<(), Failure> {
    Failure::check_status((verdict.can_write != CanWrite::Yes).into())
}

pub(super) fn health(store: &StoreArgs) -> Result<(), Failure> {
    let (program, found) = Source::read(store)?.verdict(store);
    admin::print_result(
        &store.at,
        &verdict::json(program, &found),
        verdict::text(program, &found).trim_end(),
    );
    exit_status(&found)
}

pub(super) fn status(store: &StoreArgs) -> Result<(), Failure> {
    let source = Source::read(store)?;
    let (program, found) = source.verdict(store);
    if store.at.json {
        let fields = match &source {
            Source::Own(status) => serde_json::to_string(status).map_err(Failure::failed)?,
            Source::External(cluster @ Attached { status, .. }) => json!({
                "store": program,
                "cluster_id": (status.cluster != 0).then(|| id_text(status, status.cluster)),
                "revision": status.newest,
                "compact_revision": status.oldest,
                "members": Vec::from_iter(member_rows(cluster).into_iter().map(|row| row.json)),
            })
            .to_string(),
        };
        // Appending to the text keeps the order of the other fields.
        let fields = fields.strip_suffix('}').unwrap_or(&fields);
        print_json(&format!(r#"{fields},"verdict":{}}}"#, verdict::json(program, &found)));
    } else {
        print_data(&verdict::text(program, &found));
        match &source {
            Source::Own(status) => admin::print_status(status),
            Source::External(cluster) => print_members(store, cluster),
        }
    }
    // Scripts poll the status of our own store during an outage.
    if matches!(source, Source::Own(_)) {
        Ok(())
    } else {
        exit_status(&found)
    }
}

fn id_text(status: &ClusterStatus, id: u64) -> String {
    if status.backend == Backend::Etcd {
        format!("{id:x}")
    } else {
        id.to_string()
    }
}

fn print_members(store: &StoreArgs, cluster: &Attached) {
    let status = &cluster.status;
    if status.regions.is_empty() {
        return;
    }
    let mut facts = format!("cluster {}", id_text(status, status.cluster));
    if status.backend == Backend::Etcd {
        facts.extend(status.newest.map(|revision| format!(", revision {revision}")));
        facts.extend(status.oldest.map(|revision| format!(", compacted at {revision}")));
    }
    print_data(&format!("\n{facts}\n"));
    let header = [
        "MEMBER", "STATE", "ROLE", "TERM", "APPLIED", "LAG", "SIZE", "IN USE", "QUOTA", "VERSION", "ADDRESS",
    ];
    print_rows(&store.at, &header, member_rows(cluster));
}

fn member_rows(Attached { status, seen, .. }: &Attached) -> Vec<Row> {
    let row = |node: &Node| {
        let known = |text: String| Some(text).filter(|text| !text.is_empty());
        let (sum, state, quota) = (status.sum(node.id), seen.state_name(node), seen.quota(node.id));
        let (role, version) = (known(role_text(node, status)), known(node.version.clone()));
        let term = Some(sum.term).filter(|term| *term > 0);
        let alarms = status
            .alarms
            .iter()
            .filter(|alarm| alarm.node == node.id)
            .map(|alarm| &alarm.name);
        let json = json!({
            "id": id_text(status, node.id),
            "name": node.name,
            "address": node.address,
            "peer_urls": seen.nodes.get(&node.id).map(|node| &node.peer_urls),
            "up": (!seen.is_unknown(node)).then(|| node.state.votes()),
            "state": state,
            "error": node.state.detail(),
            "role": role,
            "version": version,
            "term": term,
            "commit": sum.commit,
            "applied": sum.applied,
            "lag": sum.lag,
            "size_bytes": node.size,
            "in_use_bytes": node.in_use,
            "quota_bytes": quota,
            "alarms": Vec::from_iter(alarms),
        });
        let cells = [Some(node.name.clone()), Some(state.to_owned()), role]
            .into_iter()
            .chain([term, sum.applied, sum.lag].map(|count| Some(count?.to_string())))
            .chain([node.size, node.in_use, quota].map(|size| Some(Bytes(size?).to_string())))
            .chain([version, Some(node.address.clone())]);
        Row {
            json,
            cells: cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect(),
        }
    };
    status
        .nodes
        .iter()
        .filter(|_| !status.regions.is_empty())
        .map(row)
        .collect()
}

pub(super) fn etcd_members(StoreListArgs { only, store }: &StoreListArgs) -> Result<(), Failure> {
    let mut rows = only.select(member_rows(&Attached::etcd(store)?), |row| row.json.clone())?;
    for Row { json, cells } in &mut rows {
        let peers = json["peer_urls"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|url| url.as_str());
        *cells = ["id", "name", "state", "role", "version", "address"]
            .map(|field| json[field].as_str().unwrap_or("-").to_owned())
            .into();
        cells.push(Vec::from_iter(peers).join(","));
    }
    print_rows(
        &store.at,
        &["ID", "NAME", "STATE", "ROLE", "VERSION", "ADDRESS", "PEER ADDRESS"],
        rows,
    );
    Ok(())
}

/// Passes the pages of a range of our own store or TiKV to `visit`.
pub(super) async fn for_each_page(
    store: &Store,
    (start, end): (&[u8], &[u8]),
    read: &ReadArgs,
    visit: &mut dyn FnMut(&[Entry]),
) -> Result<(), Failure> {
    let (mut next, mut size) = (Some(start.to_vec()), qd_kv_wire::PageSize::default());
    while let Some(from) = next {
        let limit = size.limit(usize::MAX);
        let page = store.entries(&from, end, limit, read).await?;
        size.observe(page.iter().map(|entry| entry.value.len()));
        next = page.get(limit - 1).map(|entry| after(&entry.key));
        visit(&page);
    }
    Ok(())
}

pub(super) fn usage(a: &UsageArgs) -> Result<(), Failure> {
    let [delimiter] = *a.delimiter.as_bytes() else {
        return Err(Failure::usage(
            "invalid --delimiter: expected one character, such as / or :",
        ));
    };
    let prefix = a.kind.read(&a.prefix)?;
    let mut usage = Usage::new(prefix.clone(), delimiter, a.depth);
    let mut visit = |page: &[Entry]| page.iter().for_each(|entry| usage.add(entry));
    a.store.with(a.kind.space(), async |store| match &store {
        Store::Etcd(etcd) => etcd.survey(&prefix, &mut visit).await.map_err(etcd_failure),
        _ => {
            for_each_page(
                &store,
                (&prefix, &prefix_end(&prefix)),
                &ReadArgs::default(),
                &mut visit,
            )
            .await
        }
    })?;
    let (total, largest) = (usage.total(), usage.largest());
    let rows = largest.iter().map(|sum| {
        let name = if a.kind.hex {
            hex::encode(&sum.prefix)
        } else {
            key_text(&sum.prefix)
        };
        let (share, writes) = (
            sum.bytes * 100 / total.bytes.max(1),
            sum.writes.map_or("-".to_owned(), |n| n.to_string()),
        );
        Row {
            json: json!({"prefix": name, "keys": sum.keys, "bytes": sum.bytes, "writes": sum.writes}),
            cells: vec![
                Bytes(sum.bytes).to_string(),
                format!("{share}%"),
                sum.keys.to_string(),
                writes,
                name,
            ],
        }
    });
    let mut rows = a.only.select(rows.collect(), |row| row.json.clone())?;
    let limit = RowLimit::ranking(a.limit);
    let has_more = rows.len() > limit.rows;
    // Only the largest prefixes were kept, so the filter may match others.
    let may_lack_rows = rows.len() < limit.rows && largest.len() == Usage::MAX_ROWS;
    rows.truncate(limit.rows);
    print_rows(&a.store.at, &["SIZE", "SHARE", "KEYS", "WRITES", "PREFIX"], rows);
    if !a.store.at.json {
        print_data(&format!(
            "{} in {}, without old versions\n",
            Bytes(total.bytes),
            format::plural(total.keys, "key")
        ));
    }
    if has_more {
        limit.report_cut("--limit lists more prefixes")?;
    } else if may_lack_rows {
        return Err(incomplete(&format!(
            "only the {} largest prefixes are kept; name a prefix, or lower --depth",
            Usage::MAX_ROWS
        )));
    }
    Ok(())
}
