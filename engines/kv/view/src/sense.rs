//! Whether something makes sense now, and what it would cost: worked out from the picture alone, so that every backend refuses
//! in the same words and a menu can say why before anybody asks.

use qd_kv_model::{NodeId, PeerId, RegionId, Role};

use crate::{Action, Node, NodeState, Peer, Picture, Region, Verb, Writes};

/// How much care an action needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Danger {
    /// None: it can be done at once, and be undone.
    None,
    /// A yes.
    Ask,
    /// This name must be typed, since the cluster stops serving or something is lost for good.
    Name(String),
}

/// What an action would cost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stake {
    /// How much care it needs.
    pub danger: Danger,
    /// One sentence that says what will be; empty where there is nothing to say.
    pub what: String,
}

impl Picture {
    /// Why nothing of a kind can be done here, whatever it is done to. Half a sentence.
    pub fn refuses(&self, verb: Verb) -> Option<String> {
        if let Some(why) = self.cannot.get(&verb) {
            return Some(why.clone());
        }
        (verb.writes() && self.writes == Writes::Off).then(|| "this pane only looks; W lets it write".to_owned())
    }

    /// Why an action cannot be done now. Half a sentence; nothing when it can be tried.
    pub fn refusal(&self, action: &Action) -> Option<String> {
        self.refuses(action.verb()).or_else(|| self.senseless(action).err())
    }

    fn known(&self, node: NodeId) -> Result<&Node, String> {
        self.node(node).ok_or_else(|| format!("there is no node {node}"))
    }

    fn replica(&self, region: RegionId, peer: PeerId) -> Result<(&Region, &Peer), String> {
        let region = self.known_region(region)?;
        let peer = region.peer(peer);
        Ok((
            region,
            peer.ok_or_else(|| format!("region {} has no peer of that number", region.id))?,
        ))
    }

    fn known_region(&self, region: RegionId) -> Result<&Region, String> {
        self.region(region)
            .ok_or_else(|| format!("there is no region {region}"))
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|n| n.state.votes())
    }

    fn senseless(&self, action: &Action) -> Result<(), String> {
        let refuse = |why: String| Err(why);
        match action {
            Action::TransferLeader { region, to } => {
                let (region, peer) = self.replica(*region, *to)?;
                let name = self.node_name(peer.node);
                match peer.role {
                    _ if region.leader == Some(peer.id) => refuse(format!("{name} leads already")),
                    Role::Learner => refuse(format!("{name} is a learner")),
                    _ if !self.is_up(peer.node) => refuse(format!("{name} is not up")),
                    _ if region.leader.is_none() => refuse("nobody leads".to_owned()),
                    _ => Ok(()),
                }
            }
            Action::Split { region, key } => {
                let region = self.known_region(*region)?;
                // Raw keys lie behind all others, whatever the letters say.
                let place = |key: &[u8]| (key.starts_with(b"raw:"), key.to_vec());
                match place(&region.start) < place(key) && (region.end.is_empty() || place(key) < place(&region.end)) {
                    true => Ok(()),
                    false => refuse("the key does not lie within the region".to_owned()),
                }
            }
            Action::Merge { region } => match self.known_region(*region)?.end.is_empty() {
                true => refuse("there is no region behind it".to_owned()),
                false => Ok(()),
            },
            Action::AddPeer { region, node, .. } => {
                let region = self.known_region(*region)?;
                let name = &self.known(*node)?.name;
                match region.peers.iter().any(|p| p.node == *node) {
                    true => refuse(format!("{name} has a replica already")),
                    false if !self.is_up(*node) => refuse(format!("{name} is not up")),
                    false => Ok(()),
                }
            }
            Action::RemovePeer { region, peer } => {
                let (region, peer) = self.replica(*region, *peer)?;
                let others = region
                    .peers
                    .iter()
                    .filter(|p| p.id != peer.id && p.role != Role::Learner);
                match others.count() {
                    0 => refuse("nobody would vote".to_owned()),
                    _ => Ok(()),
                }
            }
            Action::PromotePeer { region, peer } => match self.replica(*region, *peer)?.1.role {
                Role::Learner => Ok(()),
                _ => refuse("it votes already".to_owned()),
            },
            Action::Defragment { node } | Action::Snapshot { node, .. } => match self.known(*node)? {
                n if n.state.votes() => Ok(()),
                n => refuse(format!("{} is not up", n.name)),
            },
            Action::Pause { node } => match &self.known(*node)?.state {
                NodeState::Up | NodeState::CutOff(_) => Ok(()),
                state => refuse(format!("it is {}", state.word())),
            },
            Action::Resume { node } => match &self.known(*node)?.state {
                NodeState::Paused => Ok(()),
                _ => refuse("it is not paused".to_owned()),
            },
            Action::Kill { node } => match &self.known(*node)?.state {
                NodeState::Stopped | NodeState::Failed(_) => refuse("it does not run".to_owned()),
                _ => Ok(()),
            },
            Action::Partition { node } => match &self.known(*node)?.state {
                NodeState::CutOff(_) => refuse("it is cut off already".to_owned()),
                NodeState::Stopped | NodeState::Failed(_) => refuse("it does not run".to_owned()),
                _ => Ok(()),
            },
            Action::Heal { node } => match &self.known(*node)?.state {
                NodeState::CutOff(_) => Ok(()),
                _ => refuse("it is not cut off".to_owned()),
            },
            Action::Restart { node } => self.known(*node).map(|_| ()),
            Action::Disarm { node, alarm } => match self.alarms.iter().any(|a| a.node == *node && a.name == *alarm) {
                true => Ok(()),
                false => refuse("there is no such alarm".to_owned()),
            },
            Action::Compact { before: Some(at) } => match (self.oldest, self.newest) {
                (Some(old), _) if *at <= old => refuse(format!("what is older than {old} is gone already")),
                (_, Some(new)) if *at > new => refuse(format!("the newest is {new}")),
                _ => Ok(()),
            },
            Action::AddNode { .. } | Action::Compact { before: None } | Action::Check | Action::Revoke { .. } => Ok(()),
        }
    }

    /// What this costs: a cluster that stops serving, or data that is gone, needs the cluster's name.
    pub fn stake(&self, action: &Action) -> Stake {
        let stake = |danger, what: String| Stake { danger, what };
        let title = if self.name.is_empty() {
            self.backend.name()
        } else {
            &self.name
        };
        let name = || Danger::Name(title.to_owned());
        match action {
            Action::Pause { node } | Action::Kill { node } | Action::Partition { node } => self.without(*node, name()),
            Action::Restart { node } => match self.node(*node).map(|n| &n.state) {
                Some(NodeState::Up | NodeState::CutOff(_) | NodeState::Starting) => self.without(*node, name()),
                _ => stake(Danger::None, String::new()),
            },
            Action::Defragment { node } => {
                let lost = self.without(*node, name());
                stake(
                    lost.danger,
                    format!("It does not answer meanwhile. {}", lost.what)
                        .trim_end()
                        .to_owned(),
                )
            }
            Action::RemovePeer { region, peer } => {
                let Some((r, p)) = self.replica(*region, *peer).ok() else {
                    return stake(Danger::Ask, String::new());
                };
                let voters = r.peers.iter().filter(|o| o.id != p.id && o.role != Role::Learner);
                let (all, up) = voters.fold((0, 0), |(a, u), o| (a + 1, u + usize::from(self.is_up(o.node))));
                match up * 2 > all {
                    true => stake(Danger::Ask, format!("{up} of {all} voters are left.")),
                    false => stake(
                        name(),
                        format!("Only {up} of {all} voters that are left are up: nothing can be written then."),
                    ),
                }
            }
            Action::Compact { before } => stake(
                Danger::Ask,
                match before {
                    Some(at) => format!("Versions that are older than {at} are gone for good."),
                    None => "All versions but the newest are gone for good.".to_owned(),
                },
            ),
            Action::Revoke { lease } => {
                let keys = self.leases.iter().find(|l| l.id == *lease).map_or(0, |l| l.keys.len());
                stake(Danger::Ask, format!("Its keys are deleted ({keys})."))
            }
            Action::TransferLeader { .. }
            | Action::Split { .. }
            | Action::Merge { .. }
            | Action::AddPeer { .. }
            | Action::PromotePeer { .. }
            | Action::AddNode { .. }
            | Action::Disarm { .. } => stake(Danger::Ask, String::new()),
            Action::Snapshot { .. } | Action::Check | Action::Resume { .. } | Action::Heal { .. } => {
                stake(Danger::None, String::new())
            }
        }
    }

    /// What is when a node is not there: regions without a majority, or with another leader.
    fn without(&self, node: NodeId, name: Danger) -> Stake {
        let (mut lost, mut led) = (0, 0);
        for region in &self.regions {
            let Some(peer) = region.peers.iter().find(|p| p.node == node) else {
                continue;
            };
            led += usize::from(region.leader == Some(peer.id));
            let voters = region.peers.iter().filter(|p| p.role != Role::Learner);
            let (all, up) = voters.fold((0, 0), |(a, u), p| {
                (a + 1, u + usize::from(p.node != node && self.is_up(p.node)))
            });
            lost += usize::from(up * 2 <= all);
        }
        let regions = |n: usize| match n {
            1 => "1 region".to_owned(),
            n => format!("{n} regions"),
        };
        match (lost, led) {
            (0, 0) => Stake {
                danger: Danger::Ask,
                what: "The others go on.".to_owned(),
            },
            (0, led) => Stake {
                danger: Danger::Ask,
                what: format!("The others elect another leader for {}.", regions(led)),
            },
            (lost, _) => Stake {
                danger: name,
                what: format!(
                    "{} would have no majority: nothing can be written there.",
                    regions(lost)
                ),
            },
        }
    }
}
