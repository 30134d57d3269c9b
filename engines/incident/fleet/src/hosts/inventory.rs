//! The hosts, groups and variables of Ansible inventories.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use qd_ssh::{Destination, ranges};
use qd_tree::{Files, Format, Node, NodeValue};

use super::{
    ALL, AnsibleContext, Result, SelectionError, Target, config::Defaults, invalid, matches, read_text, variables,
};

/// The start of the reason why a host is refused whose variables cannot be decrypted.
pub(super) const VAULT_REFUSAL: &str = "cannot decrypt";

pub(super) type Variables = BTreeMap<String, String>;

#[derive(Default)]
pub(super) struct Group {
    /// The number of groups that were defined before it.
    pub(super) position: usize,
    pub(super) parents: BTreeSet<String>,
    /// Its own hosts and its children, each in the order in which they were added.
    pub(super) hosts: Vec<String>,
    pub(super) children: Vec<String>,
    pub(super) variables: Variables,
}

#[derive(Default)]
struct Host {
    groups: BTreeSet<String>,
    variables: Variables,
}

/// The contents of a file or directory in `group_vars` or `host_vars`.
#[derive(Clone, Default)]
struct StoredVariables {
    variables: Variables,
    vaults: Vec<VaultFile>,
}

/// An encrypted file of variables.
#[derive(Clone)]
struct VaultFile {
    path: PathBuf,
    /// Whether a plain file beside it refers to `vault_` variables. By Ansible's convention it then has only those.
    has_visible_names: bool,
}

#[derive(Default)]
pub(super) struct Inventory {
    /// The hosts in the order of their first mention.
    pub(super) names: Vec<String>,
    hosts: HashMap<String, Host>,
    pub(super) groups: BTreeMap<String, Group>,
    /// The directories that may have `group_vars` and `host_vars`, and what was read there.
    directories: Vec<PathBuf>,
    /// The hosts from the output of `ansible-inventory --list`, which includes the variables of their vaults.
    listed: BTreeSet<String>,
    /// The arguments of [`Inventory::load`], and Ansible's view of these inventories once a vault has needed it.
    paths: Vec<PathBuf>,
    context: Option<AnsibleContext>,
    decrypted: Option<std::result::Result<Node, String>>,
    stored: HashMap<PathBuf, std::result::Result<StoredVariables, String>>,
    pub(super) defaults: Defaults,
    pub(super) warnings: BTreeSet<String>,
}

fn parse_tree(path: &Path, text: &str) -> Result<Node> {
    let mut files = Files::default();
    let id = files.add(path.display().to_string(), text).unwrap_or_default();
    let format = if text.trim_start().starts_with("{\"") {
        Format::Json
    } else {
        Format::Yaml
    };
    // A vault's value is kept as text, since only the variables of connections are used.
    qd_tree::parse(
        &text.replace("!vault", "      ").replace("!unsafe", "       "),
        format,
        id,
    )
    .map_err(|errors| {
        let line = errors.first().and_then(|error| files.position(error.span?));
        let reason = errors.first().map(|error| error.message.clone()).unwrap_or_default();
        invalid(path, line.map(|position| position.line), reason)
    })
}

/// Returns the scalar values of a table that concern connections.
fn scalars(node: Option<&Node>) -> Variables {
    let entry = |(key, value): &(qd_tree::Key, Node)| {
        let text = match &value.value {
            NodeValue::Int(number) => number.to_string(),
            NodeValue::Float(number) => number.to_string(),
            // It overrides a group's value.
            NodeValue::Null => String::new(),
            _ => {
                // `ansible-inventory` wraps the values of plugins, and encrypted ones.
                let wrapped = value.get("__ansible_unsafe").or_else(|| value.get("__ansible_vault"));
                wrapped.unwrap_or(value).as_str()?.to_owned()
            }
        };
        key.name.starts_with("ansible_").then(|| (key.name.clone(), text))
    };
    node.and_then(Node::entries)
        .unwrap_or_default()
        .iter()
        .filter_map(entry)
        .collect()
}

/// Refuses text in place of a table, such as `ansible_host=x`. Ignoring it could lead to another machine.
fn check_variables(owner: &str, node: Option<&Node>) -> std::result::Result<(), String> {
    match node.map(|node| &node.value) {
        None | Some(NodeValue::Table(_) | NodeValue::Null) => Ok(()),
        Some(NodeValue::String(text)) if text.is_empty() => Ok(()),
        Some(NodeValue::Array(items)) if items.is_empty() => Ok(()),
        Some(_) => Err(format!(
            "invalid variables of `{owner}`: expected lines of `NAME: VALUE`, with a plain space"
        )),
    }
}

impl Inventory {
    pub(super) fn load(paths: &[PathBuf], context: Option<&AnsibleContext>) -> Result<Self> {
        let mut inventory = Self {
            paths: paths.to_vec(),
            context: context.cloned(),
            ..Self::default()
        };
        if let Some(context) = context {
            inventory.defaults = context.read_defaults(&mut inventory.warnings)?;
        }
        for path in paths {
            let info = qd_os::remote::check(path)
                .and_then(|()| path.metadata())
                .map_err(|error| invalid(path, None, format!("cannot read it: {error}")))?;
            let is_executable = info.permissions().mode() & 0o111 != 0;
            let text = match read_text(path) {
                Err(_) if info.is_dir() || is_executable => None,
                text => Some(text?),
            };
            let text =
                text.filter(|text| !(is_executable && text.starts_with("#!") || text.starts_with("$ANSIBLE_VAULT")));
            let is_read = text.map_or(Ok(false), |text| inventory.add_text(path, &text))?;
            if is_read {
                inventory.directories.extend(
                    std::path::absolute(path)
                        .ok()
                        .and_then(|path| Some(path.parent()?.to_owned())),
                );
            } else {
                inventory.add_tree(path, &parse_tree(path, &list(path, &[], context)?)?)?;
            }
            if inventory.names.is_empty() {
                return Err(invalid(path, None, "it names no host"));
            }
        }
        Ok(inventory)
    }

    /// Reads INI, YAML or JSON. Returns false for what only Ansible can read.
    fn add_text(&mut self, path: &Path, text: &str) -> Result<bool> {
        let first = text
            .lines()
            .map(str::trim)
            .find(|line| !line.is_empty() && !line.starts_with(['#', ';']));
        let first = first
            .unwrap_or_default()
            .split(" #")
            .next()
            .unwrap_or_default()
            .trim_end();
        let has_key = first
            .split_whitespace()
            .next()
            .is_some_and(|word| word.ends_with(':') && !word.ends_with("::"));
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("toml") => return Ok(false),
            Some("yml" | "yaml" | "json") => {}
            _ if has_key || first.starts_with("---") || first.starts_with('{') => {}
            _ => return super::ini::read(self, path, text).map(|()| true),
        }
        let tree = parse_tree(path, text)?;
        if tree.get("plugin").is_some_and(|plugin| plugin.as_str().is_some()) {
            return Ok(false);
        }
        self.add_tree(path, &tree).map(|()| true)
    }

    /// Reads the YAML format, or the output of `ansible-inventory --list`.
    fn add_tree(&mut self, path: &Path, tree: &Node) -> Result<()> {
        let groups = tree
            .entries()
            .ok_or_else(|| invalid(path, None, "expected a table of groups"))?;
        for (key, group) in groups.iter().filter(|(key, _)| key.name != "_meta") {
            self.add_group(&key.name, group)
                .map_err(|reason| invalid(path, None, reason))?;
        }
        let of_hosts = tree.get("_meta").and_then(|meta| meta.get("hostvars")?.entries());
        for (key, variables) in of_hosts.unwrap_or_default() {
            if let Some(host) = self.hosts.get_mut(&key.name) {
                host.variables.extend(scalars(Some(variables)));
                self.listed.insert(key.name.clone());
            }
        }
        Ok(())
    }

    fn add_group(&mut self, name: &str, node: &Node) -> std::result::Result<(), String> {
        fn members(node: Option<&Node>) -> Vec<(&str, Option<&Node>)> {
            match node.map(|node| &node.value) {
                Some(NodeValue::Table(all)) => all.iter().map(|(key, node)| (&*key.name, Some(node))).collect(),
                Some(NodeValue::Array(all)) => all.iter().filter_map(|node| Some((node.as_str()?, None))).collect(),
                Some(NodeValue::String(only)) => vec![(only, None)],
                _ => Vec::new(),
            }
        }
        if !matches!(node.value, NodeValue::Table(_) | NodeValue::Array(_) | NodeValue::Null) {
            return Err(format!(
                "invalid group `{name}`: expected a table, found {}",
                node.kind()
            ));
        }
        let has_other_items = |node: &Node| matches!(&node.value, NodeValue::Array(all) if all.iter().any(|item| item.as_str().is_none()));
        if [Some(node), node.get("hosts"), node.get("children")]
            .into_iter()
            .flatten()
            .any(has_other_items)
        {
            return Err(format!("invalid list in group `{name}`: expected names"));
        }
        let mut keys = node
            .entries()
            .unwrap_or_default()
            .iter()
            .map(|(key, _)| key.name.as_str());
        if let Some(key) = keys.find(|key| !["hosts", "children", "vars"].contains(key)) {
            return Err(format!(
                "unknown key `{key}` in group `{name}`: expected hosts, children or vars"
            ));
        }
        check_variables(name, node.get("vars"))?;
        let group = self.group(name);
        group.variables.extend(scalars(node.get("vars")));
        // A script may print a group as the list of its hosts.
        let hosts = node.get("hosts").or(Some(node).filter(|node| node.entries().is_none()));
        for (pattern, variables) in members(hosts) {
            check_variables(pattern, variables)?;
            self.add_hosts(pattern, name, scalars(variables))?;
        }
        for (child, node) in members(node.get("children")) {
            self.add_child(name, child);
            node.map_or(Ok(()), |node| self.add_group(child, node))?;
        }
        Ok(())
    }

    /// Adds the hosts of a pattern such as `web[01:10]:2222` to a group.
    pub(super) fn add_hosts(
        &mut self,
        pattern: &str,
        group: &str,
        variables: Variables,
    ) -> std::result::Result<(), String> {
        if ranges::split(pattern, ',').nth(1).is_some() {
            return Err(format!("invalid host `{pattern}`: it must not contain a comma"));
        }
        for text in ranges::expand(pattern).map_err(|error| error.to_string())? {
            let parsed = Destination::parse(&text).ok().filter(|_| !text.contains('@'));
            let name = parsed.as_ref().map_or(text.as_str(), Destination::host);
            if name.contains(|c: char| c.is_control() || c == '\u{fffd}') {
                return Err(format!("invalid host {name:?}"));
            }
            let is_new = !self.has_host(name);
            if is_new {
                self.names.push(name.to_owned());
            }
            let host = self.hosts.entry(name.to_owned()).or_default();
            let is_new_member = host.groups.insert(group.to_owned());
            let port = parsed.as_ref().and_then(Destination::port).filter(|_| is_new);
            host.variables
                .extend(port.map(|port| ("ansible_port".to_owned(), port.to_string())));
            host.variables.extend(variables.clone());
            self.group(group).hosts.extend(is_new_member.then(|| name.to_owned()));
        }
        if self.names.len() > 10 * ranges::MAX_HOSTS {
            return Err(format!("it has more than {} hosts", 10 * ranges::MAX_HOSTS));
        }
        Ok(())
    }

    /// Returns a group, which is created if needed.
    pub(super) fn group(&mut self, name: &str) -> &mut Group {
        let position = self.groups.len();
        self.groups.entry(name.to_owned()).or_insert_with(|| Group {
            position,
            ..Group::default()
        })
    }

    pub(super) fn add_child(&mut self, parent: &str, child: &str) {
        if self.group(child).parents.insert(parent.to_owned()) {
            self.group(parent).children.push(child.to_owned());
        }
    }

    pub(super) fn has_group(&self, name: &str) -> bool {
        [ALL, "ungrouped"].contains(&name) || self.groups.contains_key(name)
    }

    pub(super) fn has_host(&self, name: &str) -> bool {
        self.hosts.contains_key(name)
    }

    /// Returns a host's groups with all their ancestors.
    pub(super) fn groups_of(&self, name: &str) -> BTreeSet<&str> {
        let mut open = Vec::from_iter(self.hosts.get(name).into_iter().flat_map(|host| &host.groups));
        let mut found = BTreeSet::from([ALL]);
        while let Some(group) = open.pop() {
            if found.insert(group) {
                open.extend(self.groups.get(group).into_iter().flat_map(|group| &group.parents));
            }
        }
        found.remove("ungrouped");
        found.extend((found.len() == 1).then_some("ungrouped"));
        found
    }

    /// Returns the hosts that a name or pattern of hosts or groups stands for. If a host and a group have the same name,
    /// Ansible takes the host, except after `!` or `&`.
    pub(super) fn find(&self, term: &str) -> Result<Vec<String>> {
        let (bare, mut found) = (term.trim_start_matches(['!', '&']).trim_start_matches('@'), Vec::new());
        let is_host = |name: &str| self.has_host(name) && (bare == term || !self.groups.contains_key(name));
        if is_host(bare) {
            return Ok(vec![bare.to_owned()]);
        }
        if let Some(regex) = super::patterns::parse_regex(bare)? {
            return self.find_in_order(bare, |name| regex.is_match(name));
        } else if let Some(hosts) = self.find_subscript(bare)? {
            return Ok(hosts);
        }
        let mut brackets = bare.split('[').skip(1).filter_map(|rest| rest.split_once(']'));
        if brackets.any(|(inner, _)| inner.len() > 1 && inner.bytes().all(|byte| byte.is_ascii_digit())) {
            let reason = "Ansible reads [12] as 1 or 2; write [1,2], or the number without brackets";
            return Err(SelectionError::Ambiguous(bare.to_owned(), reason));
        }
        for pattern in ranges::expand(bare)? {
            if is_host(&pattern) {
                found.push(pattern);
                continue;
            }
            // A host that only shares a group's name is excluded with it, but never selected with it.
            let names_hosts = term.starts_with('!') || !self.groups.contains_key(&pattern);
            let is_group = |group: &&str| *group == pattern || *group != ALL && matches(&pattern, group);
            let is_match =
                |name: &&String| names_hosts && matches(&pattern, name) || self.groups_of(name).iter().any(is_group);
            let before = found.len();
            found.extend(self.names.iter().filter(is_match).cloned());
            if matches(&pattern, ALL) && found.len() - before < self.names.len() {
                let reason = "it also matches the group `all`; write more of the name";
                return Err(SelectionError::Ambiguous(pattern, reason));
            }
            if found.len() == before && !self.groups.contains_key(&pattern) {
                return Err(SelectionError::Unknown(pattern));
            }
        }
        Ok(found)
    }

    /// Returns the length of the longest chain of a group's parents. A cycle ends it.
    fn depth(&self, group: &str, known: &mut HashMap<String, usize>) -> usize {
        if let Some(depth) = known.get(group) {
            return *depth;
        }
        known.insert(group.to_owned(), 0);
        let parents = self.groups.get(group).into_iter().flat_map(|group| &group.parents);
        let deepest = parents
            .take(if known.len() < 1000 { usize::MAX } else { 0 })
            .map(|parent| self.depth(parent, known))
            .max();
        let depth = if group == ALL { 0 } else { deepest.unwrap_or(0) + 1 };
        known.insert(group.to_owned(), depth);
        depth
    }

    /// Returns the variables in `KIND/NAME`, which is a file or a directory of files beside each inventory.
    fn stored(&mut self, kind: &str, name: &str) -> std::result::Result<StoredVariables, String> {
        let mut all = StoredVariables::default();
        for base in self.directories.iter().filter(|_| !name.contains('/')) {
            let base = base.join(kind).join(name);
            let entry = self.stored.entry(base);
            let own = entry.or_insert_with_key(|base| read_variables(base)).clone()?;
            all.variables.extend(own.variables);
            all.vaults.extend(own.vaults);
        }
        Ok(all)
    }

    /// Returns a host with the login that its variables describe.
    pub(super) fn target(&mut self, name: String, group: String) -> Target {
        let (destination, sudo_refusal) = match self.host_variables(&name) {
            Ok(all) => (
                variables::destination(&name, &all, &self.defaults, &mut self.warnings),
                variables::sudo_refusal(&name, &all, &self.defaults),
            ),
            Err(reason) => (Err(reason), None),
        };
        Target {
            name,
            destination,
            sudo_refusal,
            group,
        }
    }

    /// Merges a host's variables in Ansible's order of precedence.
    fn host_variables(&mut self, name: &str) -> std::result::Result<Variables, String> {
        let (mut groups, mut depths) = (
            Vec::from_iter(self.groups_of(name).into_iter().map(str::to_owned)),
            HashMap::new(),
        );
        let own = |group: &String| self.groups.get(group).map(|group| &group.variables);
        let priority = |group| {
            own(group)
                .and_then(|own| own.get("ansible_group_priority")?.parse().ok())
                .unwrap_or(1_i64)
        };
        let keys = HashMap::<String, _>::from_iter(
            groups
                .iter()
                .map(|it| (it.clone(), (self.depth(it, &mut depths), priority(it)))),
        );
        groups.sort_by_key(|group| keys[group]);
        let mut all = Variables::from_iter(
            groups
                .iter()
                .filter_map(own)
                .flatten()
                .map(|(key, value)| (key.clone(), value.clone())),
        );
        let mut vaults = Vec::new();
        for group in &groups {
            let of_group = self.stored("group_vars", group)?;
            all.extend(of_group.variables);
            vaults.extend(of_group.vaults);
        }
        all.extend(
            self.hosts
                .get(name)
                .map(|host| host.variables.clone())
                .unwrap_or_default(),
        );
        let of_host = self.stored("host_vars", name)?;
        all.extend(of_host.variables);
        vaults.extend(of_host.vaults);
        if vaults.is_empty() || self.listed.contains(name) {
            return Ok(all);
        }
        let cause = match self.decrypted_variables(name) {
            Ok(decrypted) => return Ok(decrypted),
            Err(cause) => cause,
        };
        // Without its address, port or jump host, the login could lead to another machine.
        match vaults.iter().find(|vault| !vault.has_visible_names) {
            Some(vault) => Err(format!(
                "{VAULT_REFUSAL} {}, which may set how to log in: set ANSIBLE_VAULT_PASSWORD_FILE, or use the output \
                 of `ansible-inventory --list --ask-vault-pass` ({cause})",
                vault.path.display()
            )),
            None => {
                let notice =
                    |vault: &VaultFile| format!("{} is encrypted, so its variables are ignored", vault.path.display());
                self.warnings.extend(vaults.iter().map(notice));
                Ok(all)
            }
        }
    }

    /// Returns all of a host's variables from `ansible-inventory`, which runs once.
    fn decrypted_variables(&mut self, name: &str) -> std::result::Result<Variables, String> {
        let (first, others) = self.paths.split_first().ok_or("there is no inventory")?;
        let tree = self.decrypted.get_or_insert_with(|| {
            let tree = list(first, others, self.context.as_ref()).and_then(|text| parse_tree(first, &text));
            tree.map_err(|error| error.to_string().replace('\n', " "))
        });
        let meta = tree.as_ref().map_err(String::clone)?.get("_meta");
        Ok(scalars(meta.and_then(|meta| meta.get("hostvars")?.get(name))))
    }
}

/// Returns whether a plain file of variables has a template such as `{{ vault_db_password }}`.
fn refers_to_vault(text: &str) -> bool {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let mut templates = lines.flat_map(|line| line.split("{{").skip(1));
    templates.any(|template| template.trim_start().starts_with("vault_"))
}

fn read_variables(base: &Path) -> std::result::Result<StoredVariables, String> {
    let extensions = ["", "yml", "yaml", "json"];
    let found = extensions
        .iter()
        .map(|it| base.with_added_extension(it))
        .find(|path| path.exists());
    let (mut open, mut all) = (Vec::from_iter(found), StoredVariables::default());
    let (mut encrypted, mut has_visible_names) = (Vec::new(), false);
    while let Some(path) = open.pop() {
        if let Ok(entries) = path.read_dir() {
            let is_used = |path: &PathBuf| {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                let extension = path.extension().unwrap_or_default().to_string_lossy();
                !name.starts_with('.') && !name.ends_with('~') && extensions.contains(&&*extension)
            };
            let files = BTreeSet::from_iter(entries.flatten().map(|entry| entry.path()).filter(is_used));
            open.extend(files.into_iter().rev());
            continue;
        }
        let text = read_text(&path).map_err(|error| error.to_string())?;
        if text.starts_with("$ANSIBLE_VAULT") {
            encrypted.push(path);
            continue;
        }
        has_visible_names |= refers_to_vault(&text);
        if text.contains("ansible_") {
            all.variables.extend(scalars(Some(
                &parse_tree(&path, &text).map_err(|error| error.to_string())?,
            )));
        }
    }
    all.vaults = Vec::from_iter(encrypted.into_iter().map(|path| VaultFile {
        path,
        has_visible_names,
    }));
    Ok(all)
}

/// Runs `ansible-inventory --list` on an inventory, merged with any others.
fn list(path: &Path, others: &[PathBuf], context: Option<&AnsibleContext>) -> Result<String> {
    let mut command = Command::new("ansible-inventory");
    if let Some(context) = context {
        context.apply_to(&mut command);
    }
    command.arg("--list");
    for inventory in std::iter::once(path).chain(others.iter().map(PathBuf::as_path)) {
        let absolute = std::path::absolute(inventory).unwrap_or(inventory.to_owned());
        command.arg("--inventory").arg(absolute);
    }
    // Without these, it prints an empty inventory for one that it cannot read.
    command.envs(
        [
            "ANSIBLE_INVENTORY_UNPARSED_FAILED",
            "ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED",
        ]
        .map(|name| (name, "true")),
    );
    let needed = "directories, scripts, plugins and vaults need ansible-inventory";
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| invalid(path, None, format!("{needed}, which cannot be started: {error}")))?;
    if !output.status.success() {
        let messages = String::from_utf8_lossy(&output.stderr);
        return Err(invalid(
            path,
            None,
            format!("ansible-inventory failed: {:.1000}", messages.trim()),
        ));
    }
    let compact = serde_json::from_slice::<serde_json::Value>(&output.stdout);
    Ok(compact
        .map_err(|error| invalid(path, None, format!("invalid output of ansible-inventory: {error}")))?
        .to_string())
}
