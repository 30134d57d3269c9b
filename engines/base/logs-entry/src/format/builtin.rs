//! Patterns that name the fields of well-known timestamped formats. They are compiled when first needed.

use std::sync::OnceLock;

use regex::Regex;

/// A level as a word.
const LV: &str = r"(?P<level>(?i:trace|debug|info|notice|warn(?:ing)?|err(?:or)?|severe|fatal|crit(?:ical)?|alert|emerg|panic|fine|finer|finest|verbose))";
/// A loose pattern for a timestamp of one or two words.
const TS: &str =
    r"(?P<time>\d{2,4}[-/]?\d\d[-/]?\d\d[T_ .:-]\d\d:?\d\d(?::?\d\d)?(?:[.,]\d+)?(?: ?(?:Z|[+-]\d\d:?\d\d|UTC|GMT))?)";

/// A built-in format's name and pattern.
pub(crate) struct Builtin {
    pub name: &'static str,
    pattern: &'static str,
    compiled: OnceLock<Option<Regex>>,
}

impl Builtin {
    pub(super) const fn new(name: &'static str, pattern: &'static str) -> Builtin {
        Builtin {
            name,
            pattern,
            compiled: OnceLock::new(),
        }
    }

    /// Returns the compiled pattern. A test checks that all of them compile.
    pub(crate) fn regex(&self) -> Option<&Regex> {
        let make = || {
            Regex::new(
                &self
                    .pattern
                    .replace("%LV", LV)
                    .replace("%TS", TS)
                    .replace(r"\d", "[0-9]")
                    // Unicode's own class would take most of the memory and the time to compile.
                    .replace(r"\w", r"[[:word:][:^ascii:]]"),
            )
            .ok()
        };
        self.compiled.get_or_init(make).as_ref()
    }
}

/// The built-in formats, most specific first.
pub(crate) static BUILTIN: [Builtin; 22] = [
    Builtin::new(
        "nginx_error",
        r"^%TS \[(?P<level>\w+)\] (?P<pid>\d+)#(?P<tid>\d+): (?:\*(?P<connection>\d+) )?(?P<body>.*)$",
    ),
    Builtin::new(
        "apache_error",
        r"^\[(?P<time>\w{3} \w{3} +\d+ [\d:.]+ \d{4})\] \[(?:(?P<module>\w*):)?(?P<level>\w+)\] (?:\[pid (?P<pid>\d+)(?::tid (?P<tid>\d+))?\] )?(?:\[client (?P<client>[^\]]+)\] )?(?P<body>.*)$",
    ),
    Builtin::new(
        "rails",
        r"^(?P<letter>[DIWEFA]), \[(?P<time>[\d:T.-]+)(?: (?:#(?P<pid>\d+)))?\] +(?P<level>\w+) -- (?P<program>[^:]*): (?P<body>.*)$",
    ),
    Builtin::new(
        "postgres",
        r"^(?P<time>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)?(?: [A-Z]{2,5}|[ ]?[+-]\d+)?) (?:\[(?P<pid>\d+)(?:-\d+)?\] )(?:(?P<user>[^@ :]+)@(?P<db>\S+) )?(?P<level>DEBUG\d?|LOG|INFO|NOTICE|WARNING|ERROR|FATAL|PANIC|STATEMENT|DETAIL|HINT|CONTEXT): +(?P<body>.*)$",
    ),
    Builtin::new(
        "mysql_error",
        r"^%TS (?P<thread>\d+) \[(?P<level>Note|Warning|Error|ERROR|System)\] (?:\[(?P<code>MY-\d+)\] )?(?:\[(?P<subsystem>\w+)\] )?(?P<body>.*)$",
    ),
    Builtin::new(
        "log4j",
        r"^%TS +%LV +\d+ --- \[(?P<thread>[^\]]*)\] +(?P<logger>\S+) *: (?P<body>.*)$",
    ),
    Builtin::new(
        "log4j",
        r"^%TS +%LV +\[(?P<thread>[^\]]*)\] +(?P<logger>[^\s:]+)(?: +-|:| +:) +(?P<body>.*)$",
    ),
    Builtin::new(
        "log4j",
        r"^%TS +\[(?P<thread>[^\]]*)\] +%LV +(?P<logger>\S+)(?: +-|:| +:) +(?P<body>.*)$",
    ),
    Builtin::new(
        "zookeeper",
        r"^%TS \[myid:(?P<myid>\d*)\] - %LV +\[(?P<thread>.*)\] - (?P<body>.*)$",
    ),
    Builtin::new(
        "spark",
        r"^(?P<time>\d\d/\d\d/\d\d \d\d:\d\d:\d\d) %LV (?P<logger>[\w.$]+): (?P<body>.*)$",
    ),
    Builtin::new("python", r"^%TS - (?P<logger>\S+) - %LV - (?P<body>.*)$"),
    Builtin::new(
        "openstack",
        r"^%TS (?P<pid>\d+) %LV (?P<logger>\S+) \[(?P<request>[^\]]*)\] (?P<body>.*)$",
    ),
    Builtin::new(
        "tracing",
        r"^%TS +%LV +(?P<target>[A-Za-z_]\w*(?:::\w+)*): (?P<body>.*)$",
    ),
    Builtin::new(
        "env_logger",
        r"^\[%TS +%LV +(?P<target>[A-Za-z_]\w*(?:::\w+)*)\] (?P<body>.*)$",
    ),
    Builtin::new(
        "vmware",
        r"^(?P<time>\d{4}-\d\d-\d\dT[\d:.]+Z) (?P<level>\w+) (?P<program>[\w.-]+)\[(?P<pid>\w+)\] (?:\[(?P<context>[^\]]*)\] )?(?P<body>.*)$",
    ),
    Builtin::new(
        "vdsm",
        r"^(?P<thread>[^:]+)::%LV::%TS::(?P<module>[^:]+)::(?P<line>\d+)::(?P<logger>[^:]*)::(?P<body>.*)$",
    ),
    Builtin::new(
        "zap_console",
        r"^%TS\t(?P<level>\w+)\t(?:(?P<caller>[^\t]+)\t)?(?P<body>[^\t]*)(?:\t(?P<context>\{.*))?$",
    ),
    Builtin::new(
        "laravel",
        r"^\[%TS\] (?P<channel>\w+)\.(?P<level>[A-Z]+): (?P<body>.*)$",
    ),
    Builtin::new(
        "logcat",
        r"^(?P<time>(?:\d{4}-)?\d\d-\d\d [\d:.]+) +(?P<pid>\d+) +(?P<tid>\d+) (?P<level>[VDIWEF]) (?P<tag>[^:]+): (?P<body>.*)$",
    ),
    Builtin::new("python", r"^%TS +%LV +(?P<logger>[A-Za-z_][\w.]*):? +(?P<body>.*)$"),
    Builtin::new("python", r"^%TS +%LV[: -]+(?P<body>.*)$"),
    Builtin::new(
        "dpkg",
        r"^(?P<time>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) (?P<action>startup|status|configure|install|upgrade|trigproc|remove|purge) (?P<body>.*)$",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pattern_compiles() {
        for format in &BUILTIN {
            assert!(format.regex().is_some(), "{}", format.name);
        }
    }
}
