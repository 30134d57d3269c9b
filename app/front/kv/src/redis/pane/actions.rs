//! The pane's actions and prompts. Each change carries its target, and is confirmed as the engine has planned it.

use std::sync::Arc;

use qd_kit::{ActionSpec, Confirm, Context, Form, Prompt, guard::Access};
use qd_kv_external::redis::{Address, Client, Config, Content, Error, KeyChange, Mode, NodeChange, Plan, Report, Role};
use qd_kv_view::Writes;
use qd_pane::PaneEvent;

use super::{
    KEYS, LARGEST, NODES, PREFIXES, RedisView, TLS_FIELDS,
    background::{Attachment, Refresh},
    data::MAX_LISTED_KEYS,
    report_of,
};
use crate::{
    pane::value::{key_text, parse_key},
    redis::{PROGRAM, tables},
    verdict,
};

#[derive(Clone)]
pub(super) enum Action {
    Refresh,
    ContinueScan,
    /// Lists the keys that match a glob.
    ListKeys(Vec<u8>),
    /// Sums the prefixes below this one.
    Descend(Vec<u8>),
    ShowProblems,
    ShowPanel(usize),
    Copy(String),
    Prompt(Input),
    ConfigureTls,
    AskForWrites,
    SetWrites(Writes),
    DeleteKey(Vec<u8>),
    DeleteMatching(Vec<u8>),
    ChangeNode(Address, NodeChange),
    RaiseMemory(Address),
    Apply(Arc<Plan>),
}

impl Action {
    pub(super) fn access(&self) -> Access {
        match self {
            Self::Refresh
            | Self::ContinueScan
            | Self::ListKeys(_)
            | Self::Descend(_)
            | Self::ShowProblems
            | Self::ShowPanel(_)
            | Self::Copy(_)
            | Self::ConfigureTls
            | Self::Prompt(Input::Pattern | Input::Database | Input::User | Input::Password(_)) => Access::Read,
            Self::Prompt(_)
            | Self::AskForWrites
            | Self::SetWrites(_)
            | Self::DeleteKey(_)
            | Self::DeleteMatching(_)
            | Self::ChangeNode(..)
            | Self::RaiseMemory(_)
            | Self::Apply(_) => Access::Change,
        }
    }
}

#[derive(Clone)]
pub(super) enum Input {
    Pattern,
    Database,
    User,
    /// The password of this user.
    Password(Option<String>),
    NewKey,
    Value(Vec<u8>),
    Ttl(Vec<u8>),
    Setting(Address, String),
}

impl RedisView {
    /// Returns the node of the selected row.
    pub(super) fn selected_node(&self, cx: &Context<Self>) -> Option<&qd_kv_external::redis::Node> {
        let name = &cx.selected()?[if cx.tab() == NODES { "address" } else { "node" }];
        self.status.nodes.iter().find(|node| *name == node.address.to_string())
    }

    fn node_changes(&self, cx: &Context<Self>) -> Option<Vec<ActionSpec<Action>>> {
        let (node, row) = (self.selected_node(cx)?, cx.selected()?);
        let spec = |keys, label: &'static str, change| {
            ActionSpec::new(keys, label, Action::ChangeNode(node.address.clone(), change))
        };
        let is_replica = node.role == Some(Role::Replica);
        Some(match report_of(cx.tab()) {
            Some(Report::Clients) => vec![
                spec(
                    "D",
                    "kill the client's connection",
                    NodeChange::KillClient(row["id"].to_string()),
                )
                .hint("kill"),
            ],
            Some(Report::SlowLog) => vec![spec("", "clear the node's slow log", NodeChange::ResetSlowLog)],
            Some(Report::Config) => {
                let input = Input::Setting(node.address.clone(), row["name"].as_str()?.to_owned());
                let rewrite = spec(
                    "",
                    "write the settings to the configuration file",
                    NodeChange::RewriteConfig,
                );
                vec![
                    ActionSpec::new("e", "edit the setting\u{2026}", Action::Prompt(input)).hint("edit"),
                    rewrite,
                ]
            }
            None if node.role != Some(Role::Sentinel) => vec![
                if self.status.mode == Some(Mode::Sentinel) {
                    spec("", "fail over from this master", NodeChange::Failover)
                        .require(!is_replica, "select the master")
                } else {
                    spec("", "fail over to this replica", NodeChange::Failover).require(is_replica, "select a replica")
                },
                spec("", "stop replicating, and accept writes", NodeChange::ReplicaOf(None)).require(
                    is_replica && self.status.mode == Some(Mode::Replicated),
                    "select an unmanaged replica",
                ),
                spec("", "start a background save", NodeChange::Save),
                spec("", "rewrite the append-only file", NodeChange::RewriteAof),
                spec("", "kill the running script", NodeChange::KillScript),
                spec("", "resume paused clients", NodeChange::Unpause),
            ],
            _ => return None,
        })
    }

    pub(super) fn list_actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let (spec, tab) = (
            |keys, label: &'static str, action| ActionSpec::new(keys, label, action),
            cx.tab(),
        );
        let prompt = |keys, label, input| spec(keys, label, Action::Prompt(input));
        let selected = |name| tables::get_bytes(cx.selected()?, name);
        let (mut all, mut changes) = (Vec::new(), self.node_changes(cx).unwrap_or_default());
        if tab == NODES && self.needs_login() {
            let user = self.attachment.client.config().login.user.clone();
            all.push(prompt("Enter", "enter the password\u{2026}", Input::Password(user)).hint("log in"));
        }
        let full_node = self.full_node();
        if let Some(node) = full_node.clone() {
            changes.push(spec("R", "raise maxmemory\u{2026}", Action::RaiseMemory(node)).hint("raise maxmemory"));
        }
        if tab == KEYS {
            all.push(prompt("/", "filter all keys by a pattern\u{2026}", Input::Pattern).hint("pattern"));
            changes.push(prompt("+", "create a key\u{2026}", Input::NewKey).hint("new key"));
            changes.push(spec(
                "",
                "delete all keys that match the pattern",
                Action::DeleteMatching(self.pattern.clone()),
            ));
        }
        if let Some(key) = selected("key") {
            let is_string = cx.selected().is_some_and(|row| row["type"] == "string");
            all.push(spec("y k", "copy the key", Action::Copy(key_text(&key))).short("key"));
            changes.extend([
                prompt("e", "edit: replace the value\u{2026}", Input::Value(key.clone()))
                    .hint("edit")
                    .require(is_string, "only for strings"),
                prompt("E", "set or remove the TTL\u{2026}", Input::Ttl(key.clone())).hint("TTL"),
                spec("D", "delete the key", Action::DeleteKey(key)).hint("delete"),
            ]);
        }
        if let Some(Ok(Some(entry))) = self.selected_value(cx)
            && let (Content::Bytes(bytes), false) = (&entry.content, entry.is_truncated)
            && let Ok(text) = str::from_utf8(bytes)
        {
            all.push(spec("y v", "copy the value", Action::Copy(text.into())).short("value"));
        }
        if let Some(prefix) = selected("prefix").filter(|prefix| !prefix.is_empty()) {
            all.push(
                spec(
                    "Enter",
                    "show the prefix's keys",
                    Action::ListKeys(qd_kv_external::redis::prefix_pattern(&prefix)),
                )
                .hint("keys"),
            );
            all.push(spec("o", "open the prefixes below it", Action::Descend(prefix)).hint("deeper"));
        }
        match self.scan_of(tab).map(|scan| scan.lock()) {
            Some(state) if !state.is_running && !state.scan.is_finished() => {
                let more = spec("M", "scan more keys", Action::ContinueScan).hint("more");
                all.push(more.require(
                    state.keys.len() < MAX_LISTED_KEYS,
                    "the list is full; / narrows the pattern",
                ));
            }
            None if matches!(tab, PREFIXES | LARGEST) => {
                all.push(spec("Enter", "run the scan", Action::Refresh).hint("scan"))
            }
            _ => {}
        }
        let is_writable = self.attachment.client.allows_writes();
        all.extend(
            changes
                .into_iter()
                .map(|spec| spec.require(is_writable, "read-only; W enables writes")),
        );
        all.extend([
            spec("r", "refresh", Action::Refresh).hint("refresh"),
            spec("i", "list all problems", Action::ShowProblems),
            prompt("B", "select a database\u{2026}", Input::Database),
            prompt("L", "log in\u{2026}", Input::User),
            spec("T", "connect with TLS\u{2026}", Action::ConfigureTls),
            if is_writable {
                spec("W", "make the pane read-only", Action::SetWrites(Writes::Off))
            } else if full_node.is_some() {
                spec("W", "enable writes", Action::AskForWrites).hint("enable writes")
            } else {
                spec("W", "enable writes", Action::AskForWrites)
            },
        ]);
        let panels = self.tabs.iter().enumerate().skip(super::FIRST_PANEL);
        all.extend(
            panels
                .map(|(index, tab)| ActionSpec::new("", format!("show the {}", tab.name()), Action::ShowPanel(index))),
        );
        all
    }

    pub(super) fn run_action(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), Error> {
        match action {
            Action::Refresh if matches!(cx.tab(), KEYS | PREFIXES | LARGEST) => self.start_scan(cx.tab())?,
            Action::Refresh if cx.tab() == NODES => {
                self.loaded.sampled_at = None;
                self.attachment.refresh(Refresh::Rediscover);
            }
            Action::Refresh => self.loaded.report_source = None,
            Action::ContinueScan => self.continue_scan(cx.tab())?,
            Action::ListKeys(pattern) => {
                self.pattern = pattern;
                cx.show_tab(KEYS);
                self.start_scan(KEYS)?;
            }
            Action::Descend(prefix) => {
                self.parent = prefix;
                self.start_scan(PREFIXES)?;
            }
            Action::ShowProblems => cx.show_page("problems", verdict::page(PROGRAM, &self.verdict)),
            Action::ShowPanel(tab) => cx.show_tab(tab),
            Action::Copy(text) => cx.emit(PaneEvent::Copied(text)),
            Action::Prompt(input) => self.prompt(input, cx),
            Action::ConfigureTls => cx.form(
                Form::new("connect with TLS", &TLS_FIELDS, self.base_dir.clone()),
                action,
            ),
            Action::AskForWrites => {
                cx.confirm(
                    Confirm::new(format!("enable writes to {PROGRAM} {}?", self.status.seed)),
                    Action::SetWrites(Writes::On),
                );
            }
            Action::SetWrites(writes) => self.attachment.client.set_writes(writes),
            Action::DeleteKey(key) => self.plan_key(key, KeyChange::Delete, cx),
            Action::DeleteMatching(pattern) => self.plan(cx, move |client, db| client.plan_deletion(db, &pattern)),
            Action::ChangeNode(node, change) => self.plan(cx, move |client, _| client.plan_node(&node, &change)),
            Action::RaiseMemory(node) => {
                let service = self.service.clone().filter(|_| node == self.status.seed);
                self.plan(cx, move |client, _| {
                    let bounds = service.map(|service| service.read_memory_bounds());
                    client.plan_memory_raise(&node, bounds.unwrap_or_default())
                });
            }
            Action::Apply(_) if self.change.is_pending() => {
                return Err(Error::Invalid("the last change is still running".into()));
            }
            Action::Apply(plan) => {
                let (changes, change) = (self.changes.clone(), self.change_record(&plan));
                self.change = self.attachment.request(move |client| {
                    let result = client.apply(&plan);
                    changes.record(&change, &result);
                    match result {
                        Ok(()) => Ok(format!("done: {}", plan.description)),
                        Err(error) => Err(Error::Invalid(format!("cannot {}: {error}", plan.description))),
                    }
                });
            }
        }
        Ok(())
    }

    fn plan(
        &mut self,
        cx: &mut Context<Self>,
        plan: impl FnOnce(&Client, u32) -> Result<Plan, Error> + Send + 'static,
    ) {
        let db = self.db;
        self.loaded.plan = self.attachment.request(move |client| plan(client, db));
        cx.info("reading what would change\u{2026}");
    }

    fn plan_key(&mut self, key: Vec<u8>, change: KeyChange, cx: &mut Context<Self>) {
        self.plan(cx, move |client, db| client.plan_key(db, &key, &change));
    }

    pub(super) fn prompt(&self, input: Input, cx: &mut Context<Self>) {
        let (label, help): (String, String) = match &input {
            Input::Pattern => (
                "pattern".into(),
                "a glob such as session:*, or any part of a name".into(),
            ),
            Input::Database => (
                "database".into(),
                "its number; the Nodes tab lists those with keys".into(),
            ),
            Input::User => ("user".into(), "an ACL user, or nothing for the default one".into()),
            Input::Password(user) => (
                format!("password of {}", user.as_deref().unwrap_or("the default user")),
                "it is neither shown nor saved \u{b7} Esc, then L, names another user".into(),
            ),
            Input::NewKey => ("new key".into(), r"\xNN is any byte".into()),
            Input::Value(key) => ("new value".into(), format!("for {}", key_text(key))),
            Input::Ttl(key) => ("TTL".into(), format!("such as 30s, 1h or none, for {}", key_text(key))),
            Input::Setting(node, name) => (name.clone(), format!("the new value on {node}")),
        };
        let is_secret = match &input {
            Input::Setting(_, name) => qd_kv_external::redis::is_secret_setting(name),
            Input::Value(key) => crate::secrets::is_secret(key),
            other => matches!(other, Input::Password(_)),
        };
        let prompt = Prompt::new(format!("{label}: "), "", help);
        cx.prompt(if is_secret { prompt.secret() } else { prompt }, Action::Prompt(input));
    }

    pub(super) fn submit_input(&mut self, input: Input, text: &str, cx: &mut Context<Self>) -> Result<(), Error> {
        match input {
            Input::Pattern => {
                let pattern = match text {
                    "" => "*".to_owned(),
                    _ if text.contains(['*', '?', '[']) => text.into(),
                    _ => format!("*{text}*"),
                };
                self.run_action(Action::ListKeys(crate::redis::patterns::parse_glob(&pattern)), cx)?;
            }
            Input::Database => {
                self.db = text
                    .trim()
                    .parse()
                    .map_err(|_| Error::Invalid("invalid database: expected a number".into()))?;
                self.clear();
            }
            Input::User => self.prompt(
                Input::Password(Some(text.trim().to_owned()).filter(|it| !it.is_empty())),
                cx,
            ),
            Input::Password(user) => {
                let mut config = self.attachment.client.config().clone();
                if self.status.mode == Some(Mode::Sentinel) && config.sentinel_login.password.is_none() {
                    config.sentinel_login = config.login.clone();
                }
                (config.login.user, config.login.password) = (user, Some(text.to_owned()));
                self.reconnect(config)?;
            }
            Input::NewKey => self.prompt(Input::Value(parse_key(text)), cx),
            Input::Value(key) => self.plan_key(key, KeyChange::Set(text.into(), None), cx),
            Input::Ttl(key) if text.trim() == "none" => self.plan_key(key, KeyChange::Persist, cx),
            Input::Ttl(key) => {
                let ttl = qd_command::parse_seconds(text.trim()).map_err(|error| Error::Invalid(error.to_string()))?;
                self.plan_key(key, KeyChange::Expire(ttl), cx);
            }
            Input::Setting(node, name) => {
                self.run_action(Action::ChangeNode(node, NodeChange::SetConfig(name, text.into())), cx)?
            }
        }
        Ok(())
    }

    /// Starts again with other settings, read-only.
    pub(super) fn reconnect(&mut self, config: Config) -> Result<(), Error> {
        self.attachment = Attachment::start(config, Arc::clone(&self.attachment.wake))?;
        self.has_asked_login = false;
        self.clear();
        Ok(())
    }
}
