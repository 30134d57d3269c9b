//! What can be done with what is under the cursor, and why not where it cannot. Whether something makes sense, and how much it
//! would cost, is worked out by the picture; here stands only what is offered where.

use qd_kv_view::{Action, Danger, Keyspace, NodeId, Picture, Region, Role, Verb, Writes};

use super::{Confirm, KvPane, Panel, View, prompt::Ask, rows::What, value};

/// Something to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Do {
    /// Change the cluster.
    Act(Action),
    /// Ask for more first.
    Ask(Box<Ask>),
    Edit,
    /// Write what came out of the editor.
    Edited,
    Delete,
    Live,
    Undo,
    Writes(Writes),
    Space(Keyspace),
    Pipe,
}

/// A row of the menu.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Offer {
    pub(super) words: String,
    /// The keys that do the same.
    pub(super) key: &'static str,
    pub(super) todo: Do,
    /// Why it cannot be done now.
    pub(super) off: Option<String>,
}

impl KvPane {
    fn offer(&self, words: impl Into<String>, key: &'static str, todo: Do) -> Offer {
        Offer {
            words: words.into(),
            key,
            off: self.refusal(&todo),
            todo,
        }
    }

    /// Why something cannot be done now.
    pub(super) fn refusal(&self, todo: &Do) -> Option<String> {
        let p = self.picture();
        let key = || self.entry().is_none().then(|| "no key is selected".to_owned());
        match todo {
            Do::Act(action) => p.refusal(action),
            Do::Ask(ask) => match &**ask {
                Ask::New => p.refuses(Verb::Put),
                Ask::Split(_) => p.refuses(Verb::Split),
                Ask::Snapshot(node) => p.refusal(&Action::Snapshot {
                    node: *node,
                    to: std::path::PathBuf::new(),
                }),
                Ask::AddNode => p.refuses(Verb::AddNode),
                Ask::Compact => p.refuses(Verb::Compact),
                _ => None,
            },
            Do::Edit => key().or_else(|| p.refuses(Verb::Put)),
            Do::Edited => p.refuses(Verb::Put),
            Do::Delete => key().or_else(|| p.refuses(Verb::Delete)),
            Do::Live => p.refuses(Verb::Watch),
            Do::Undo if self.undo.is_none() => Some("nothing was written from here".to_owned()),
            Do::Undo => p.refuses(Verb::Put),
            Do::Writes(_) | Do::Space(_) | Do::Pipe => None,
        }
    }

    fn node_offers(&self, node: NodeId, p: &Picture, out: &mut Vec<Offer>) {
        let name = p.node_name(node);
        // With one region its replicas are the nodes.
        if let [region] = p.regions.as_slice() {
            self.peer_offers(region, node, p, out);
        }
        let mut act = |words: String, key, action| out.push(self.offer(words, key, Do::Act(action)));
        act(format!("pause {name}"), "", Action::Pause { node });
        act(format!("let {name} go on"), "", Action::Resume { node });
        act(
            format!("cut {name} off from the others"),
            "",
            Action::Partition { node },
        );
        act(format!("connect {name} again"), "", Action::Heal { node });
        act(format!("kill {name}"), "D", Action::Kill { node });
        act(format!("restart {name}"), "", Action::Restart { node });
        act(format!("defragment {name}"), "", Action::Defragment { node });
        for alarm in p.alarms.iter().filter(|a| a.node == node) {
            let alarm = alarm.name.clone();
            act(
                format!("take the alarm {alarm} back"),
                "",
                Action::Disarm { node, alarm },
            );
        }
        out.push(self.offer(
            format!("save a snapshot of {name}"),
            "",
            Do::Ask(Box::new(Ask::Snapshot(node))),
        ));
        if let [region] = p.regions.as_slice() {
            self.remove_offer(region, node, p, out);
        }
    }

    /// What can be done with a region on a node.
    fn peer_offers(&self, region: &Region, node: NodeId, p: &Picture, out: &mut Vec<Offer>) {
        let (id, name) = (region.id, p.node_name(node));
        let of = match p.regions.len() {
            1 => String::new(),
            _ => format!(" region {id}"),
        };
        let mut act = |words: String, key, action| out.push(self.offer(words, key, Do::Act(action)));
        match region.peers.iter().find(|peer| peer.node == node) {
            Some(peer) => {
                act(
                    format!("let {name} lead{of}"),
                    "",
                    Action::TransferLeader {
                        region: id,
                        to: peer.id,
                    },
                );
                if peer.role == Role::Learner {
                    act(
                        format!("let {name} vote{}", of.replace(" region", " about region")),
                        "",
                        Action::PromotePeer {
                            region: id,
                            peer: peer.id,
                        },
                    );
                }
            }
            None => act(
                format!("keep{of} on {name} too"),
                "",
                Action::AddPeer {
                    region: id,
                    node,
                    role: Role::Voter,
                },
            ),
        }
    }

    /// Taking a region from a node, which in a cluster of one region takes the node out.
    fn remove_offer(&self, region: &Region, node: NodeId, p: &Picture, out: &mut Vec<Offer>) {
        let Some(peer) = region.peers.iter().find(|peer| peer.node == node) else {
            return;
        };
        let name = p.node_name(node);
        let words = match p.backend {
            qd_kv_view::Backend::Etcd => format!("remove {name} from the cluster"),
            _ => format!("keep region {} on {name} no more", region.id),
        };
        let remove = Action::RemovePeer {
            region: region.id,
            peer: peer.id,
        };
        out.push(self.offer(words, "", Do::Act(remove)));
    }

    /// Everything that is offered: what can be done first, then what cannot.
    pub(super) fn offers(&self) -> Vec<Offer> {
        let p = self.picture();
        let mut out = Vec::new();
        match self.what() {
            Some(What::Node(node)) => self.node_offers(*node, &p, &mut out),
            Some(What::Region(id)) => {
                if let Some(region) = p.region(*id) {
                    out.push(self.offer("cut it in two", "", Do::Ask(Box::new(Ask::Split(*id)))));
                    let merge = Action::Merge { region: *id };
                    out.push(self.offer("join it with the region behind it", "", Do::Act(merge)));
                    for node in &p.nodes {
                        self.peer_offers(region, node.id, &p, &mut out);
                    }
                    for node in &p.nodes {
                        self.remove_offer(region, node.id, &p, &mut out);
                    }
                }
            }
            Some(What::Lease(lease)) => {
                let revoke = Action::Revoke { lease: *lease };
                out.push(self.offer("revoke this lease, and delete its keys", "D", Do::Act(revoke)));
            }
            _ => {}
        }
        if self.view == View::Keys {
            out.push(self.offer("edit this key's value", "e", Do::Edit));
            out.push(self.offer("delete this key", "D", Do::Delete));
            out.push(self.offer("write a new key", "+", Do::Ask(Box::new(Ask::New))));
            out.push(self.offer("take the last write back", "u", Do::Undo));
            let live = match self.live {
                Some(_) => "end the watch",
                None => "watch what changes here",
            };
            out.push(self.offer(live, "f", Do::Live));
            out.push(self.offer(
                "browse what begins with \u{2026}",
                "g k",
                Do::Ask(Box::new(Ask::Prefix)),
            ));
            if p.backend != qd_kv_view::Backend::Etcd {
                out.push(match self.space {
                    Keyspace::Versioned => self.offer("show raw keys", "", Do::Space(Keyspace::Raw)),
                    Keyspace::Raw => self.offer("show the keys of transactions", "", Do::Space(Keyspace::Versioned)),
                });
            }
        }
        out.push(self.offer("filter", "/", Do::Ask(Box::new(Ask::Filter))));
        if matches!(self.view, View::Cluster | View::Regions) {
            out.push(self.offer("add a node", "+", Do::Ask(Box::new(Ask::AddNode))));
            out.push(self.offer("compare the replicas", "", Do::Act(Action::Check)));
            out.push(self.offer("forget old versions", "", Do::Ask(Box::new(Ask::Compact))));
        }
        out.push(match p.writes {
            Writes::On => self.offer("only look from now on", "W", Do::Writes(Writes::Off)),
            Writes::Off => self.offer("let this pane write", "W", Do::Writes(Writes::On)),
        });
        out.push(self.offer("pipe to\u{2026}", "|", Do::Pipe));
        out.sort_by_key(|o| o.off.is_some());
        out
    }

    /// Does what a row of the menu offers.
    pub(super) fn menu_act(&mut self, at: usize) {
        if let Some(offer) = self.offers().into_iter().nth(at) {
            self.consider(offer.todo);
        }
    }

    /// Does it, or says why not; asks first as much as is at stake.
    pub(super) fn consider(&mut self, todo: Do) {
        if let Some(why) = self.refusal(&todo) {
            self.tell(format!("not now: {why}"), true);
            return;
        }
        self.panel = None;
        let words = match &todo {
            Do::Act(action) => {
                let stake = self.picture().stake(action);
                let words = format!("{}? {}", self.act_words(action), stake.what);
                match stake.danger {
                    Danger::None => None,
                    Danger::Ask => Some(words),
                    Danger::Name(name) => {
                        self.ask(Ask::Name(name, todo, words), "");
                        return;
                    }
                }
            }
            Do::Delete => {
                let key = self.entry().map(|e| value::key_text(&e.key));
                Some(format!("delete {}?", key.unwrap_or_default()))
            }
            Do::Writes(Writes::On) => {
                let p = self.picture();
                Some(format!("let this pane write to {} {}?", p.backend.name(), p.name))
            }
            _ => None,
        };
        match words {
            Some(words) => {
                let words = words.trim_end().to_owned();
                self.confirm = Some(Confirm { words, todo });
            }
            None => self.carry_out(todo),
        }
    }

    /// What an action does, with the names of what it is done to.
    fn act_words(&self, action: &Action) -> String {
        let p = self.picture();
        let known = self.offers().into_iter().find(|o| o.todo == Do::Act(action.clone()));
        let node = action
            .node()
            .map(|n| format!(" ({})", p.node_name(n)))
            .unwrap_or_default();
        known.map_or_else(|| format!("{}{node}", action.verb().words()), |o| o.words)
    }

    /// Does it without asking.
    pub(super) fn carry_out(&mut self, todo: Do) {
        match todo {
            Do::Act(action) => self.carry(action),
            Do::Ask(ask) => {
                let text = match &*ask {
                    Ask::Filter => self.filter().map(|(t, _)| t.clone()).unwrap_or_default(),
                    Ask::Prefix => value::key_text(&self.tree.root),
                    Ask::New => self.folder_here(),
                    Ask::Snapshot(_) => format!("{}.db", self.picture().name.replace([':', '/'], "-")),
                    _ => String::new(),
                };
                self.ask(*ask, &text);
            }
            Do::Edit => self.edit(),
            Do::Edited => self.write_edited(),
            Do::Delete => self.delete(),
            Do::Live => self.toggle_live(),
            Do::Undo => self.take_back(),
            Do::Pipe => self.events.push(qd_mux::ConsoleOp::PipePicker.into()),
            Do::Writes(writes) => self.allow(writes),
            Do::Space(space) => {
                self.space = space;
                self.tree.go(Vec::new());
                self.changes += 1;
                if self.sift.is_some() {
                    self.begin_sift();
                }
            }
        }
    }

    /// How a new key would begin where the cursor stands.
    fn folder_here(&self) -> String {
        let key = match self.what() {
            Some(What::Folder(prefix) | What::More(prefix)) => prefix.as_slice(),
            Some(What::Key(entry)) => {
                let end = self.delimiter.and_then(|d| entry.key.iter().rposition(|b| *b == d));
                entry.key.get(..end.map_or(0, |at| at + 1)).unwrap_or_default()
            }
            _ => &self.tree.root,
        };
        value::key_text(key)
    }

    /// The one dangerous thing that is done with what is under the cursor.
    pub(super) fn danger(&mut self) {
        match self.what().cloned() {
            Some(What::Key(_)) => self.consider(Do::Delete),
            Some(What::Node(node)) => self.consider(Do::Act(Action::Kill { node })),
            Some(What::Lease(lease)) => self.consider(Do::Act(Action::Revoke { lease })),
            Some(What::Folder(_)) => self.tell("not now: a folder goes with its last key", true),
            _ => self.tell("D deletes a key, kills a node or revokes a lease", true),
        }
    }

    /// Opens the menu.
    pub(super) fn open_menu(&mut self) {
        self.panel = Some(Panel::Menu(0));
    }
}
