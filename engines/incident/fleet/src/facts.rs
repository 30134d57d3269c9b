//! What should be equal on the hosts of a group. Shell tools read it, so it needs no collector.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

use parking_lot::Mutex;

use crate::{
    Host,
    link::{Result, SETUP_TIMEOUT, Session},
};

const MAX_OUTPUT_BYTES: usize = 2 << 20;
const MAX_FACTS: usize = 20_000;
const MAX_TEXT_CHARS: usize = 120;
/// Prints each list that can be read, and then `=KIND`.
const SCRIPT: &str = r#"uname -r && echo =kernel
(. /etc/os-release && echo "$PRETTY_NAME") && echo =os
if [ -s /var/lib/dpkg/status ]; then dpkg-query -W -f '${db:Status-Abbrev}${Package} ${Version}\n' | sed -n 's/^.[^nc].//p'
elif [ -s /lib/apk/db/installed ]; then awk -F: '$1 == "P" { name = $2 } $1 == "V" { print name, $2 }' /lib/apk/db/installed
elif command -v rpm >/dev/null; then rpm -qa --qf '%{NAME} %{VERSION}-%{RELEASE}\n'
else pacman -Q; fi && echo =package
echo =; [ -r /proc/net/tcp ] && cat /proc/net/tcp /proc/net/tcp6 | awk '$4 == "0A" { print $2 }' && echo =listener
echo =; [ -d /run/systemd/system ] && systemctl list-units --failed --plain --no-legend && echo =unit"#;

/// The kind of a fact, in the order of their weight in an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FactKind {
    /// A systemd unit that has failed.
    Unit,
    /// A listening TCP port.
    Listener,
    /// The kernel's release.
    Kernel,
    /// The distribution.
    Os,
    /// An installed package.
    Package,
}

impl FactKind {
    pub(crate) const ALL: [Self; 5] = [Self::Unit, Self::Listener, Self::Kernel, Self::Os, Self::Package];

    /// Returns the lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unit => "unit",
            Self::Listener => "listener",
            Self::Kernel => "kernel",
            Self::Os => "os",
            Self::Package => "package",
        }
    }

    /// Returns the value of a name that a host does not list.
    pub(crate) fn absent(self) -> &'static str {
        match self {
            Self::Unit => "not failed",
            Self::Listener => "closed",
            _ => "not installed",
        }
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Fact {
    pub(crate) kind: FactKind,
    pub(crate) name: String,
    pub(crate) value: String,
}

/// Stores each fact once, since most hosts have the same thousands of packages.
#[derive(Default)]
pub struct FactPool(Mutex<HashSet<Arc<Fact>>>);

/// The facts of a host.
#[derive(Debug, Default)]
pub struct Facts {
    /// The kinds that could be read. The others are not compared.
    pub(crate) kinds: BTreeSet<FactKind>,
    pub(crate) list: Vec<Arc<Fact>>,
}

/// Returns the port and the scope of an address in `/proc/net/tcp`.
fn listener(line: &str) -> Option<(String, &'static str)> {
    let (address, port) = line.split_once(':')?;
    let is_loopback =
        address.ends_with("7F") && (address.len() == 8 || address.starts_with("0000000000000000FFFF0000"));
    let scope = match address.trim_start_matches('0') {
        "" => "all addresses",
        rest if is_loopback || rest == "1000000" && address.len() == 32 => "loopback",
        _ => "one address",
    };
    Some((format!("tcp {}", u16::from_str_radix(port, 16).ok()?), scope))
}

impl Facts {
    pub(crate) fn parse(text: &str, pool: &FactPool) -> Self {
        let (mut facts, mut lines) = (Self::default(), Vec::new());
        for line in text.lines().map(str::trim) {
            let Some(name) = line.strip_prefix('=') else {
                lines.push(line);
                continue;
            };
            let section = std::mem::take(&mut lines);
            let kind = FactKind::ALL.into_iter().find(|kind| kind.as_str() == name);
            if let Some(kind) = kind.filter(|kind| section.len() <= MAX_FACTS && !facts.kinds.contains(kind)) {
                facts.add(kind, &section, pool);
            }
        }
        facts
    }

    fn add(&mut self, kind: FactKind, lines: &[&str], pool: &FactPool) {
        // A package can be installed in several versions, and a port on several addresses.
        let mut values = BTreeMap::<String, BTreeSet<&str>>::new();
        for line in lines.iter().filter(|line| !line.is_empty()) {
            let entry = match kind {
                FactKind::Kernel | FactKind::Os => Some((kind.as_str().to_owned(), *line)),
                FactKind::Package => line.split_once(' ').map(|(name, version)| (name.to_owned(), version)),
                FactKind::Listener => listener(line),
                FactKind::Unit => line
                    .split_whitespace()
                    .find(|word| word.contains('.'))
                    .map(|unit| (unit.to_owned(), "failed")),
            };
            if let Some((name, value)) = entry {
                values.entry(name).or_default().insert(value);
            }
        }
        let short = |text: &str| qd_os::text::escape_line(&format!("{text:.MAX_TEXT_CHARS$}"));
        let mut pool = pool.0.lock();
        for (name, values) in values {
            let (name, value) = (short(&name), short(&Vec::from_iter(values).join(", ")));
            let fact = Fact { kind, name, value };
            let fact = pool.get(&fact).cloned().unwrap_or_else(|| Arc::new(fact));
            pool.insert(Arc::clone(&fact));
            self.list.push(fact);
        }
        self.kinds.insert(kind);
    }
}

impl Host {
    /// Reads the kernel, the distribution, the packages, the listeners and the failed units.
    pub async fn facts(&self, pool: &FactPool) -> Result<Facts> {
        let mut channel = self.open(Session::Shell).await?.0;
        let limit = self.shared.settings.timeout.unwrap_or(SETUP_TIMEOUT);
        let output = channel.run(SCRIPT, MAX_OUTPUT_BYTES, limit).await?;
        Ok(Facts::parse(&String::from_utf8_lossy(&output), pool))
    }
}
