//! The pages of `assets/guide`, which are built into the binary, and the page of each command.

/// A page of the manual.
#[derive(Debug)]
pub(super) struct Page {
    /// The name of its file, without `.md`.
    pub(super) name: &'static str,
    pub(super) markdown: &'static str,
}

macro_rules! pages {
    ($($name:literal,)*) => {
        &[$(Page {
            name: $name,
            markdown: include_str!(concat!("../../../../assets/guide/", $name, ".md")),
        },)*]
    };
}

pub(super) const INDEX: &Page = &Page {
    name: "README",
    markdown: include_str!("../../../../assets/guide/README.md"),
};

pub(super) const PAGES: &[Page] = pages![
    "agents",
    "buck",
    "build",
    "cache",
    "command-line",
    "compare",
    "console",
    "container-run",
    "containers",
    "databases",
    "deploy",
    "environment",
    "etcd",
    "findings",
    "fleet",
    "guests",
    "host",
    "install",
    "kernel",
    "kubernetes",
    "kubernetes-findings",
    "kv",
    "last-night",
    "limits",
    "lint",
    "log-errors",
    "log-exports",
    "log-formats",
    "log-query",
    "log-stores",
    "logs",
    "manage",
    "outages",
    "pipelines",
    "plugins",
    "pods",
    "probe",
    "programs",
    "proxy",
    "proxy-config",
    "proxy-mesh",
    "redis",
    "root",
    "search",
    "server",
    "service",
    "site-down",
    "slow",
    "switching",
    "tabs",
    "terminal",
    "tested",
    "tour",
    "traffic",
    "turbo",
    "vm",
    "why",
    "why-checks",
    "workers",
    "workers-runtime",
    "workers-services",
    "write-up",
];

/// Each page with the commands that it describes. A subcommand that is not listed has the page of its parent.
#[rustfmt::skip]
const COMMAND_PAGES: &[(&str, &[&str])] = &[
    ("agents", &["mcp"]),
    ("build", &["build"]),
    ("cache", &["proxy purge"]),
    ("command-line", &["edit", "manual", "run", "setup"]),
    ("compare", &["compare"]),
    ("console", &["records", "replay"]),
    ("container-run", &["container run", "image", "oci"]),
    ("containers", &["container"]),
    ("databases", &["db"]),
    ("etcd", &["kv alarm", "kv compact", "kv defrag", "kv lease", "kv member", "kv move-leader", "kv snapshot"]),
    ("findings", &["findings", "host findings"]),
    ("fleet", &["fleet"]),
    ("guests", &["vm autostart", "vm definition", "vm inspect", "vm setmem", "vm setvcpus", "vm start"]),
    ("guests", &["vm snapshot-create", "vm snapshot-delete", "vm snapshot-list", "vm snapshot-revert"]),
    ("host", &["host", "ps", "top"]),
    ("kernel", &["kernel"]),
    ("kubernetes", &["kube"]),
    ("kv", &["kv"]),
    ("lint", &["diagnostics", "lint"]),
    ("log-errors", &["logs errors"]),
    ("log-query", &["logs fields", "logs patterns", "logs query", "logs stats"]),
    ("logs", &["logs"]),
    ("manage", &["manage"]),
    ("pipelines", &["logs graph", "logs replay", "logs run", "logs tap", "logs test", "logs top"]),
    ("pipelines", &["logs validate", "logs vrl"]),
    ("pods", &["pod"]),
    ("probe", &["probe"]),
    ("proxy", &["proxy"]),
    ("redis", &["kv redis"]),
    ("search", &["grep", "search"]),
    ("server", &["doctor", "upgrade"]),
    ("service", &["map"]),
    ("terminal", &["action", "attach", "ls", "options", "pipe", "subscribe", "watch", "welcome"]),
    ("terminal", &["delete-all-sessions", "delete-session", "kill", "kill-all-sessions"]),
    ("tour", &["demo"]),
    ("traffic", &["traffic"]),
    ("vm", &["vm"]),
    ("why", &["why"]),
    ("workers", &["worker"]),
    ("write-up", &["host report", "report"]),
];

/// Returns the page of a name such as `why`, or of a file name such as `why.md`.
pub(super) fn find(name: &str) -> Option<&'static Page> {
    let name = name.strip_suffix(".md").unwrap_or(name);
    PAGES
        .iter()
        .chain([INDEX])
        .find(|page| page.name.eq_ignore_ascii_case(name))
}

/// Returns the name of the page that describes a command such as `kv redis ping`.
pub(crate) fn page_of_command(path: &str) -> Option<&'static str> {
    let listed = COMMAND_PAGES.iter().find(|(_, commands)| commands.contains(&path));
    match listed {
        Some((page, _)) => Some(page),
        None => page_of_command(path.rsplit_once(' ')?.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_of_the_guide_is_a_page() {
        let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../assets/guide");
        let files = std::fs::read_dir(directory).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        let missing = Vec::from_iter(names.filter(|name| find(name).is_none()));
        assert!(missing.is_empty(), "add these to PAGES: {missing:?}");
    }

    #[test]
    fn a_command_has_its_own_page_or_that_of_its_parent() {
        assert_eq!(page_of_command("kv redis config get"), Some("redis"));
        assert_eq!(page_of_command("kv get"), Some("kv"));
        assert_eq!(page_of_command("bridge"), None);
        assert!(COMMAND_PAGES.iter().all(|(page, _)| find(page).is_some()));
    }
}
