//! Tests against Debian's etcd: one member, three members, and TLS with users. They print a notice and pass if etcd is
//! not installed.

#[path = "../../../../tests/peers/etcd.rs"]
mod etcd;

use std::{
    io::Write,
    net::TcpStream,
    process::Command as Program,
    sync::Arc,
    time::{Duration, Instant},
};

use etcd::{Etcd, certificates, is_there};
use qd_core::{EngineHandle, Handle, Policy, RealClock, SourceId, Supervisor};
use qd_kv_view::{
    Action, Answer, Cluster, ClusterStatus, Command, CommandError, Entry, EventKind, Expect, Keyspace, List, NodeState,
    ReplicationMode, Row, VersionKind, Writes,
};

use crate::etcd::{Config, EtcdEngine, Tls, User};

/// An attached engine, with helpers that wait for conditions.
struct Attached {
    handle: EngineHandle<EtcdEngine>,
    _supervisor: Supervisor,
}

impl Attached {
    fn to(etcd: &Etcd, config: Config) -> Self {
        let supervisor = Supervisor::new(tokio::runtime::Handle::current(), Arc::new(RealClock::new()));
        let config = Config {
            endpoints: vec![etcd.url(0)],
            ..config
        };
        let handle = supervisor
            .start::<EtcdEngine>(SourceId::new("kv"), config, Policy::default())
            .unwrap();
        Self {
            handle,
            _supervisor: supervisor,
        }
    }

    async fn until(&self, etcd: &Etcd, what: &str, is: impl Fn(&ClusterStatus) -> bool) -> Arc<ClusterStatus> {
        let mut changes = self.handle.snapshots().watch();
        let wait = async {
            loop {
                changes.borrow_and_update();
                let status = self.handle.picture();
                if is(&status) {
                    return status;
                }
                changes.changed().await.unwrap();
            }
        };
        match tokio::time::timeout(Duration::from_secs(30), wait).await {
            Ok(status) => status,
            Err(_) => panic!(
                "never: {what}\n{:?}\n{:#?}\n{}",
                self.handle.state(),
                self.handle.picture(),
                etcd.logs()
            ),
        }
    }

    async fn ask(&self, command: Command) -> Result<Answer, CommandError> {
        Cluster::ask(&self.handle, command).unwrap().await.unwrap()
    }

    async fn put(&self, key: &str, value: &str, expect: Expect) -> Result<Answer, CommandError> {
        let put = Command::Put {
            space: Keyspace::Versioned,
            key: key.into(),
            value: value.into(),
            expect,
        };
        self.ask(put).await
    }

    async fn get(&self, key: &str) -> Option<Entry> {
        let get = Command::Get {
            space: Keyspace::Versioned,
            key: key.into(),
            at: None,
        };
        match self.ask(get).await.unwrap() {
            Answer::Entry(entry) => entry,
            other => panic!("{other:?}"),
        }
    }

    async fn done(&self, action: Action) -> String {
        match self.ask(Command::Act(action)).await {
            Ok(Answer::Done(text)) => text,
            other => panic!("{other:?}"),
        }
    }
}

fn is_up(p: &ClusterStatus, nodes: usize) -> bool {
    let up = p.nodes.iter().filter(|n| n.state == NodeState::Up).count();
    up == nodes && p.nodes.len() == nodes && p.regions.first().is_some_and(|r| r.leader.is_some())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_with_its_keys() {
    if !is_there() {
        return;
    }
    let etcd = Etcd::start(1, None);
    let kv = Attached::to(&etcd, Config::default());
    let status = kv.until(&etcd, "one member is up", |p| is_up(p, 1)).await;
    let node = &status.nodes[0];
    assert_eq!((node.name.as_str(), status.regions[0].leader), ("n1", Some(node.id)));
    assert!(!node.version.is_empty() && node.size.is_some_and(|s| s > 0) && node.round_trip.is_some());
    assert_eq!(
        status.regions[0].peers[0].progress.map(|p| p.sending),
        None::<ReplicationMode>
    );

    // Each folder is one row, however many keys it has.
    for n in 0..300 {
        kv.put(&format!("app/users/{n:03}"), "{\"a\":1}", Expect::Absent)
            .await
            .unwrap();
    }
    kv.put("app/config", "on", Expect::Absent).await.unwrap();
    kv.put("zone", "eu", Expect::Anything).await.unwrap();
    let list = |prefix: &str, from: Vec<u8>| {
        Command::List(List {
            prefix: prefix.into(),
            delimiter: Some(b'/'),
            from,
            limit: 100,
            ..List::default()
        })
    };
    let Ok(Answer::Page(page)) = kv.ask(list("", Vec::new())).await else {
        panic!()
    };
    let keys: Vec<&[u8]> = page.rows.iter().map(Row::key).collect();
    assert_eq!(keys, [&b"app/"[..], b"zone"]);
    let (mut from, mut count) = (Vec::new(), 0);
    loop {
        let Ok(Answer::Page(page)) = kv.ask(list("app/users/", from)).await else {
            panic!()
        };
        assert!(
            page.rows
                .iter()
                .all(|r| matches!(r, Row::Key(e) if e.value == b"{\"a\":1}" && e.is_whole()))
        );
        count += page.rows.len();
        match page.next {
            Some(next) => from = next,
            None => break,
        }
    }
    assert_eq!(count, 300);

    // A failed compare-and-set returns the current entry.
    let Answer::Watching(mut watching) = kv
        .ask(Command::Watch {
            space: Keyspace::Versioned,
            prefix: b"app/".to_vec(),
        })
        .await
        .unwrap()
    else {
        panic!()
    };
    let first = kv.get("app/config").await.unwrap();
    kv.put("app/config", "off", Expect::Same(Box::new(first.clone())))
        .await
        .unwrap();
    let late = kv.put("app/config", "late", Expect::Same(Box::new(first))).await;
    assert!(matches!(late, Err(CommandError::Changed(Some(now))) if now.value == b"off"));
    let delete = |key: &str| Command::Delete {
        space: Keyspace::Versioned,
        key: key.into(),
        expect: Expect::Anything,
    };
    kv.ask(delete("app/config")).await.unwrap();
    assert!(matches!(
        kv.ask(delete("app/config")).await,
        Err(CommandError::Refused(_))
    ));
    let change = watching.changes.recv().await.unwrap();
    assert_eq!(change.now.map(|e| e.value), Some(b"off".to_vec()));
    assert_eq!(watching.changes.recv().await.unwrap().now, None);
    let history = |key: &str| Command::History {
        space: Keyspace::Versioned,
        key: key.into(),
        limit: 10,
    };
    let Ok(Answer::History(all)) = kv.ask(history("app/config")).await else {
        panic!()
    };
    let kinds: Vec<VersionKind> = all.into_iter().map(|v| v.kind).collect();
    let put = |v: &str| VersionKind::Put(v.into());
    assert_eq!(kinds, [VersionKind::Delete, put("off"), put("on")]);

    // Administrative actions.
    let id = node.id;
    kv.done(Action::Compact { before: None }).await;
    kv.put("zone", "us", Expect::Anything).await.unwrap();
    let Ok(Answer::History(all)) = kv.ask(history("zone")).await else {
        panic!()
    };
    assert_eq!(all.first().map(|v| v.kind.clone()), Some(put("us")));
    kv.done(Action::Defragment { node: id }).await;
    assert!(kv.done(Action::Check).await.contains("1 members are consistent"));
    let file = etcd.dir().join("saved.db");
    let save = Action::Snapshot {
        node: id,
        to: file.clone(),
    };
    kv.done(save.clone()).await;
    assert!(std::fs::metadata(&file).unwrap().len() > 4096);
    assert!(matches!(kv.ask(Command::Act(save)).await, Err(CommandError::Refused(w)) if w.contains("already exists")));
    let status = kv.until(&etcd, "what was done is on the timeline", |p| {
        p.timeline.iter().filter(|e| e.kind == EventKind::Action).count() >= 4
    });
    status.await;

    // Read-only mode.
    kv.ask(Command::AllowWrites(Writes::Off)).await.unwrap();
    kv.until(&etcd, "it only looks", |p| p.writes == Writes::Off).await;
    assert!(matches!(
        kv.put("zone", "x", Expect::Anything).await,
        Err(CommandError::Refused(_))
    ));
    assert_eq!(kv.get("zone").await.map(|e| e.value), Some(b"us".to_vec()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_one_of_which_dies() {
    if !is_there() {
        return;
    }
    let mut etcd = Etcd::start(3, None);
    let kv = Attached::to(&etcd, Config::default());
    // One endpoint is known; the others are found.
    let status = kv.until(&etcd, "three members are up", |p| is_up(p, 3)).await;
    let region = &status.regions[0];
    let place = |p: &ClusterStatus, id: u64| p.node_name(id)[1..].parse::<usize>().unwrap() - 1;
    assert!(region.peers.iter().all(|p| p.own.is_some_and(|o| o.applied > 0)));

    // Transfer leadership, then kill the new leader.
    let other = region.peers.iter().find(|p| Some(p.id) != region.leader).unwrap().id;
    kv.done(Action::TransferLeader { region: 1, to: other }).await;
    let status = kv
        .until(&etcd, "another leads", |p| p.regions[0].leader == Some(other))
        .await;
    let (term, dies) = (status.regions[0].term, place(&status, other));
    etcd.kill(dies);
    let begun = Instant::now();
    kv.until(&etcd, "it is gone", |p| {
        matches!(p.node(other).unwrap().state, NodeState::Lost(_))
    })
    .await;
    println!("a killed member showed after {:?}", begun.elapsed());
    let status = kv
        .until(&etcd, "another leads", |p| {
            p.regions[0].leader.is_some_and(|l| l != other) && p.regions[0].term > term
        })
        .await;
    assert!(
        status
            .timeline
            .iter()
            .any(|e| e.kind == EventKind::Down && e.node == Some(other))
    );
    assert!(status.timeline.iter().any(|e| e.kind == EventKind::Leader));
    // The remaining members keep serving.
    kv.put("k", "v", Expect::Absent).await.unwrap();
    assert_eq!(kv.get("k").await.map(|e| e.value), Some(b"v".to_vec()));
    etcd.run(dies);
    let begun = Instant::now();
    kv.until(&etcd, "it is back", |p| is_up(p, 3)).await;
    println!(
        "a started member showed after {:?}, its own start included",
        begun.elapsed()
    );
    assert!(kv.done(Action::Check).await.contains("3 members are consistent"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_tls_and_users() {
    if !is_there() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let etcd = Etcd::start(1, Some(dir.path().to_owned()));
    let file = |name: &str| dir.path().join(name);
    let tls = Tls {
        ca: Some(file("ca.pem")),
        identity: Some((file("client.pem"), file("client.key"))),
        name: None,
    };
    let open = Attached::to(
        &etcd,
        Config {
            tls: tls.clone(),
            ..Config::default()
        },
    );
    open.until(&etcd, "it is up over TLS", |p| is_up(p, 1)).await;
    // A client without a certificate is rejected, and the error is reported.
    let stranger = Attached::to(
        &etcd,
        Config {
            tls: Tls {
                identity: None,
                ..tls.clone()
            },
            ..Config::default()
        },
    );
    stranger
        .until(&etcd, "a stranger is not let in", |p| {
            let state = p.nodes.first().map(|n| &n.state);
            matches!(state, Some(NodeState::Lost(why)) if why.starts_with("client certificate required; pass --cert"))
        })
        .await;

    let ctl = |args: &[&str]| {
        let run = Program::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", &etcd.url(0), "--cacert"])
            .arg(file("ca.pem"))
            .arg("--cert")
            .arg(file("client.pem"))
            .arg("--key")
            .arg(file("client.key"))
            .args(args)
            .output();
        match run {
            Ok(output) => {
                assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
                true
            }
            Err(_) => false,
        }
    };
    if !qd_test_support::installed("etcdctl") {
        return;
    }
    assert!(ctl(&["user", "add", "root:secret"]));
    ctl(&["user", "grant-role", "root", "root"]);
    ctl(&["auth", "enable"]);
    let refused = open.put("a", "b", Expect::Absent).await;
    assert!(matches!(&refused, Err(CommandError::Refused(_))), "{refused:?}");
    let user = Some(User {
        name: "root".to_owned(),
        password: "wrong".to_owned(),
    });
    let wrong = Attached::to(
        &etcd,
        Config {
            tls: tls.clone(),
            user,
            ..Config::default()
        },
    );
    let is_rejected = |p: &ClusterStatus| {
        p.nodes.iter().any(|n| {
            n.state
                .detail()
                .is_some_and(|why| why.contains("authentication failed"))
        })
    };
    wrong.until(&etcd, "a wrong password is reported", is_rejected).await;
    // The password is not tried again, even when it would be accepted by now.
    ctl(&["--user", "root:secret", "auth", "disable"]);
    assert!(wrong.put("a", "b", Expect::Absent).await.is_err());
    ctl(&["auth", "enable"]);
    let user = Attached::to(
        &etcd,
        Config {
            tls,
            user: Some(User {
                name: "root".to_owned(),
                password: "secret".to_owned(),
            }),
            ..Config::default()
        },
    );
    user.until(&etcd, "it is up for a user", |p| is_up(p, 1)).await;
    user.put("a", "b", Expect::Absent).await.unwrap();
    assert_eq!(user.get("a").await.map(|e| e.value), Some(b"b".to_vec()));
}

/// Returns how many calls of a gRPC method a server has received.
fn calls(url: &str, method: &str) -> Option<u64> {
    let mut stream = TcpStream::connect(url.strip_prefix("http://")?).ok()?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
    let page = std::io::read_to_string(stream).ok()?;
    let series = format!("grpc_server_started_total{{grpc_method=\"{method}\"");
    let line = page.lines().find(|line| line.starts_with(&series))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_takes_over_the_address_of_a_member_gets_no_request() {
    if !is_there() {
        return;
    }
    let mut etcd = Etcd::start(3, None);
    let kv = Attached::to(&etcd, Config::default());
    kv.until(&etcd, "all are up", |status| is_up(status, 3)).await;
    etcd.kill(2);
    let _stranger = etcd.start_stranger(2);
    // Each check is one watch. A second one shows that the first was rejected.
    let url = etcd.url(2);
    let is_rechecked = |_: &ClusterStatus| calls(&url, "Watch") >= Some(2);
    let status = kv.until(&etcd, "two checks", is_rechecked).await;
    assert_eq!((calls(&url, "MemberList"), calls(&url, "Range")), (Some(0), Some(0)));
    assert_eq!(
        Vec::from_iter(status.nodes.iter().map(|node| node.name.as_str())),
        ["n1", "n2", "n3"]
    );
    assert!(!status.nodes[2].state.votes());
}
