//! Nodes whose directories were emptied, restored, cloned or moved.

use std::{
    fs,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU8, Ordering},
};

use crate::{
    harness::{House, qd, until},
    kv_cli::{Kv, serve},
};

/// Three nodes in processes of their own. Slot 4 is for a second process with one of their IDs.
struct Nodes {
    house: House,
    /// A loopback network that no other test uses, so that a stopped node's address stays free.
    network: String,
    running: [Option<Child>; 5],
}

impl Nodes {
    fn new() -> Self {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let mut nodes = Self {
            house: House::new(),
            network: format!(
                "127.{}.{}",
                1 + std::process::id() % 250,
                NEXT.fetch_add(1, Ordering::Relaxed)
            ),
            running: Default::default(),
        };
        nodes.house.file("secret", "sixteen bytes or more");
        nodes.start(1, &[]);
        nodes.at(&[1]).retry("put old 1");
        nodes.start(2, &[1]);
        nodes.start(3, &[1]);
        for node in 1..=3 {
            nodes.at(&[node]).retry("status");
            nodes.at(&[node]).wait_voters(&[1, 2, 3]);
            let peers = nodes.house.path().join(format!("d{node}/peers-{node}"));
            until("both peers' addresses", || {
                fs::read_to_string(&peers).ok().filter(|text| text.lines().count() == 2)
            });
        }
        // Every log has the whole membership after this.
        nodes.at(&[1]).retry("check");
        nodes
    }

    fn addresses(&self, slots: &[usize]) -> String {
        Vec::from_iter(slots.iter().map(|slot| format!("{}.{slot}:12379", self.network))).join(",")
    }

    fn at(&self, slots: &[usize]) -> Kv<'_> {
        Kv(&self.house, format!("--pd {}", self.addresses(slots)))
    }

    fn start(&mut self, node: usize, join: &[usize]) {
        self.start_as(node, node, join);
    }

    fn start_as(&mut self, slot: usize, node: usize, join: &[usize]) {
        let listen = self.addresses(&[slot]);
        let mut command = Command::new(qd());
        command.args(format!("kv serve --node {node} --data d{slot} --secret secret --listen {listen}").split(' '));
        command.args((!join.is_empty()).then(|| format!("--join={}", self.addresses(join))));
        command.stderr(fs::File::create(self.house.path().join(format!("log{slot}"))).unwrap());
        self.running[slot] = Some(
            command
                .current_dir(self.house.path())
                .stdout(Stdio::null())
                .spawn()
                .unwrap(),
        );
    }

    fn kill(&mut self, slots: &[usize]) {
        for mut child in slots.iter().filter_map(|slot| self.running[*slot].take()) {
            let _ = child.kill();
            child.wait().unwrap();
        }
    }

    fn log(&self, slot: usize) -> String {
        fs::read_to_string(self.house.path().join(format!("log{slot}"))).unwrap()
    }

    fn wait_log(&self, slot: usize, text: &str) {
        until(text, || self.log(slot).contains(text).then_some(()));
    }

    fn wait_refusal(&mut self, slot: usize, text: &str) {
        let status = until(text, || self.running[slot].as_mut().unwrap().try_wait().unwrap());
        assert!(
            status.code() == Some(1) && self.log(slot).contains(text),
            "{status}: {}",
            self.log(slot)
        );
    }

    fn assert_value(&self, slots: &[usize], key: &str, value: &str) {
        self.at(slots).retry("scan");
        assert_eq!(self.at(slots).ok(&format!("get {key}")), value);
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.kill(&[1, 2, 3, 4]);
    }
}

fn shell(house: &House, script: &str) {
    let status = Command::new("sh")
        .args(["-ec", script])
        .current_dir(house.path())
        .status();
    assert!(status.unwrap().success(), "{script}");
}

#[test]
fn an_emptied_first_node_is_refused_until_it_rejoins_as_a_new_member() {
    let mut nodes = Nodes::new();
    nodes.kill(&[1]);
    shell(&nodes.house, "rm -r d1");
    nodes.start(1, &[]);
    nodes.wait_refusal(1, "qd kv remove-node 1 --pd");
    nodes.assert_value(&[1, 2, 3], "old", "1");

    // It starts first after a power cut. The others keep their cluster, although their --join leads to it.
    nodes.kill(&[2, 3]);
    shell(&nodes.house, "rm -rf d1");
    nodes.start(1, &[]);
    nodes.at(&[1]).retry("status");
    nodes.start(2, &[1]);
    nodes.start(3, &[1]);
    nodes.wait_refusal(1, "expects node 1 at this address");
    nodes.at(&[2]).retry("scan");
    nodes.at(&[2]).retry("remove-node 1");
    nodes.at(&[2]).wait_voters(&[2, 3]);
    nodes.at(&[3]).wait_voters(&[2, 3]);
    shell(&nodes.house, "rm -r d1");
    nodes.start(1, &[2]);
    nodes.at(&[2]).wait_voters(&[1, 2, 3]);
    nodes.assert_value(&[1], "old", "1");
}

#[test]
fn neither_an_empty_directory_nor_an_old_copy_outvotes_an_acknowledged_write() {
    let mut nodes = Nodes::new();
    // Node 2 sees nothing that the copy lacks.
    nodes.kill(&[2, 3]);
    shell(&nodes.house, "cp -a d3 copy");
    nodes.start(3, &[1]);
    nodes.at(&[1]).retry("put paid yes");
    nodes.kill(&[1, 3]);

    shell(&nodes.house, "mv d3 volume");
    nodes.start(2, &[1]);
    nodes.at(&[2]).retry("status");
    nodes.start(3, &[1, 2]);
    nodes.wait_refusal(3, "qd kv remove-node 3");

    shell(&nodes.house, "rm -rf d3; mv copy d3");
    nodes.start(3, &[1, 2]);
    nodes.wait_log(3, "to confirm that it is current");
    nodes.start(1, &[]);
    nodes.wait_refusal(3, "is an old copy: node 1");

    // The refusals have not invalidated the real volume.
    nodes.kill(&[1]);
    shell(&nodes.house, "rm -r d3; mv volume d3");
    nodes.start(3, &[1]);
    nodes.assert_value(&[2, 3], "paid", "yes");
}

#[test]
fn a_clone_is_refused_and_copies_of_all_nodes_are_admitted() {
    let mut nodes = Nodes::new();
    nodes.kill(&[3]);
    shell(&nodes.house, "cp -a d3 d4");
    nodes.start(3, &[1]);
    nodes.at(&[1]).retry("check");
    nodes.start_as(4, 3, &[1]);
    nodes.wait_refusal(4, "node 3");
    nodes.start_as(4, 4, &[]);
    nodes.wait_refusal(4, "has the data of other nodes");
    assert!(nodes.at(&[1]).ok("members").contains(&nodes.addresses(&[3])));

    let move_all = "for d in d1 d2 d3; do cp -a $d moved; rm -r $d; mv moved $d; done";
    nodes.kill(&[1, 2, 3]);
    shell(&nodes.house, move_all);
    (1..=3).for_each(|node| nodes.start(node, &[]));
    nodes.assert_value(&[1, 2, 3], "old", "1");

    nodes.kill(&[1, 2, 3]);
    shell(&nodes.house, move_all);
    for node in [1, 2] {
        Kv(&nodes.house, format!("--data d{node} --node {node}")).ok("unsafe-trust");
        nodes.start(node, &[]);
    }
    nodes.assert_value(&[1, 2], "old", "1");
}

#[test]
fn the_volume_of_another_cluster_is_refused() {
    let mut nodes = Nodes::new();
    nodes.kill(&[3]);
    nodes.start_as(4, 1, &[]);
    nodes.at(&[4]).retry("status");
    nodes.start(3, &[4]);
    nodes.wait_refusal(3, "--join leads to cluster");
}

#[test]
fn a_node_within_one_process_is_checked_too() {
    let house = House::new();
    let (_server, address) = serve(&house, "--data d");
    let kv = Kv(&house, format!("--pd {address}"));
    kv.ok("node kill 3");
    shell(&house, "cp -a d/3 copy");
    for words in ["node start 3", "put paid yes", "check", "node kill 3"] {
        kv.retry(words);
    }
    shell(&house, "rm -r d/3; mv copy d/3");
    assert!(kv.fails("node start 3").contains("is an old copy"));
    kv.ok("node kill 3");
    shell(&house, "rm -r d/3");
    assert!(kv.fails("node start 3").contains("its directory is empty"));
    kv.retry("remove-node 3");
    kv.wait_voters(&[1, 2, 3]);
    assert_eq!(kv.ok("get paid"), "yes");
}

#[test]
fn more_nodes_join_an_existing_directory_instead_of_outvoting_it() {
    let house = House::new();
    let (server, address) = serve(&house, "--data d --nodes 1");
    Kv(&house, format!("--pd {address}")).retry("put paid yes");
    drop(server);
    let (_server, address) = serve(&house, "--data d --nodes 3");
    let kv = Kv(&house, format!("--pd {address}"));
    kv.wait_voters(&[1, 2, 3]);
    kv.retry("transfer-leader 1 2");
    assert_eq!(kv.ok("get paid"), "yes");
}

#[test]
fn a_client_refuses_addresses_of_two_clusters() {
    let house = House::new();
    let [(_a, a), (_b, b)] = ["a", "b"].map(|dir| serve(&house, &format!("--data {dir} --nodes 1")));
    for command in ["scan", "status"] {
        // A server that takes more than half a second is not compared.
        until("the refusal", || {
            let output = house.run(&["kv", command, "--pd", &format!("{a},{b}")]);
            String::from_utf8_lossy(&output.stderr)
                .contains("cluster ID mismatch")
                .then_some(())
        });
    }
}

#[test]
fn a_client_does_not_follow_an_advertised_address_into_another_cluster() {
    let house = House::new();
    let (_other, other) = serve(&house, "--data other --nodes 1");
    let (_named, named) = serve(&house, &format!("--data named --nodes 1 --public {other}"));
    let other = Kv(&house, format!("--pd {other}"));
    other.retry("put key own");
    let error = Kv(&house, format!("--pd {named}")).fails("put key stray");
    assert!(error.contains("mismatch"), "{error}");
    assert_eq!(other.ok("get key"), "own");
}
