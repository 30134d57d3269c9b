//! Reads Podman's `registries.conf` with its drop-in files, as containers-registries.conf(5) describes them.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
};

use qd_os::xdg;
use serde::Deserialize;

use super::login::{config_home, variable};
use crate::{
    Context, Error, Result, if_exists,
    reference::{DOCKER_HUB, Reference, RemoteReference, canonical_host, short_name},
    store::children,
};

const PATH_VARIABLE: &str = "CONTAINERS_REGISTRIES_CONF";

/// The merged settings of all files.
#[derive(Default)]
pub(crate) struct RegistriesConfig {
    rules: Vec<Rule>,
    aliases: HashMap<String, Setting<String>>,
    search_registries: Option<Setting<Vec<String>>>,
    is_enforcing: bool,
    /// The file that names credential helpers, which are not run.
    pub(super) helpers_file: Option<PathBuf>,
}

/// A value, and the file that set it.
struct Setting<T> {
    value: T,
    file: PathBuf,
}

/// The images that a name may stand for.
pub(crate) struct Resolution {
    /// The names to look for in the store, best first.
    pub(crate) candidates: Vec<Reference>,
    /// The one to pull. It is an error if the configuration leaves the choice open.
    pub(crate) source: Result<Reference>,
}

/// One file.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct ConfigFile {
    registry: Vec<Rule>,
    aliases: HashMap<String, String>,
    unqualified_search_registries: Option<Vec<String>>,
    short_name_mode: String,
    credential_helpers: Option<Vec<String>>,
    registries: VersionOneTables,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct VersionOneTables {
    search: VersionOneList,
    insecure: VersionOneList,
    block: VersionOneList,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct VersionOneList {
    registries: Vec<String>,
}

/// A `[[registry]]` table.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Rule {
    #[serde(skip)]
    pub(super) file: PathBuf,
    pub(super) prefix: String,
    /// A replacement for the prefix. An empty one leaves the name as it is.
    pub(super) location: String,
    pub(super) insecure: bool,
    blocked: bool,
    pub(super) mirror_by_digest_only: bool,
    pub(super) mirror: Vec<MirrorRule>,
}

/// A `[[registry.mirror]]` table.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct MirrorRule {
    pub(super) location: String,
    pub(super) insecure: bool,
    /// `digest-only`, `tag-only`, or anything else for both.
    pub(super) pull_from_mirror: String,
}

impl Resolution {
    /// Resolves a reference. Only a short name, which has no registry, depends on the configuration.
    pub(crate) fn find(text: &str) -> Result<Self> {
        let literal = Reference::parse(text)?;
        match short_name(text).filter(|_| matches!(literal, Reference::Remote(_))) {
            Some((name, suffix)) => RegistriesConfig::load()?.resolve(name, suffix),
            None => Ok(Self::only(literal)),
        }
    }

    fn only(reference: Reference) -> Self {
        Self {
            candidates: vec![reference.clone()],
            source: Ok(reference),
        }
    }
}

impl RegistriesConfig {
    /// Reads all files. One that is unreadable or invalid is an error, because it may block or rename an image.
    pub(super) fn load() -> Result<Self> {
        let (mut config, named) = (Self::default(), variable(PATH_VARIABLE));
        for path in files(named.as_deref())? {
            let text = match fs::read_to_string(&path) {
                result if named.as_ref() == Some(&path) => result.map(Some),
                result => if_exists(result),
            };
            config.merge(&text.context("read", &path)?.unwrap_or_default(), &path)?;
        }
        Ok(config)
    }

    /// Adds a file, which overrides the earlier ones.
    pub(super) fn merge(&mut self, text: &str, path: &Path) -> Result<()> {
        let file: ConfigFile = toml::from_str(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            let cause = error.message().trim();
            Error::Invalid(format!("invalid configuration {}:{line}: {cause}", path.display()))
        })?;
        let (mut rules, old) = (file.registry, file.registries);
        for prefix in old.insecure.registries.iter().chain(&old.block.registries) {
            rules.push(Rule {
                prefix: prefix.clone(),
                insecure: old.insecure.registries.contains(prefix),
                blocked: old.block.registries.contains(prefix),
                ..Rule::default()
            });
        }
        for rule in &mut rules {
            rule.file = path.to_owned();
            rule.prefix = canonical_prefix(if rule.prefix.is_empty() {
                &rule.location
            } else {
                &rule.prefix
            });
            if rule.prefix.is_empty() || rule.prefix.contains("://") {
                return Err(Error::Invalid(format!(
                    "invalid registry `{}` in {}: expected HOST[:PORT][/NAMESPACE]",
                    rule.prefix,
                    path.display()
                )));
            }
        }
        // The last of equal prefixes applies. Within one file, that must not undo a block.
        rules.sort_by_key(|rule| rule.blocked);
        self.rules.extend(rules);
        for (name, value) in file.aliases {
            let file = path.to_owned();
            self.aliases.insert(name, Setting { value, file });
        }
        let old_search = Some(old.search.registries).filter(|hosts| !hosts.is_empty());
        if let Some(value) = file.unqualified_search_registries.or(old_search) {
            let file = path.to_owned();
            self.search_registries = Some(Setting { value, file });
        }
        if !file.short_name_mode.is_empty() {
            self.is_enforcing = file.short_name_mode == "enforcing";
        }
        if let Some(helpers) = file.credential_helpers {
            let has_program = helpers.iter().any(|helper| helper != "containers-auth.json");
            self.helpers_file = has_program.then(|| path.to_owned());
        }
        Ok(())
    }

    /// Resolves a short name. `suffix` is its tag and digest.
    fn resolve(&self, name: &str, suffix: &str) -> Result<Resolution> {
        // An empty alias erases that of an earlier file.
        if let Some(Setting { value, file }) = self.aliases.get(name).filter(|alias| !alias.value.is_empty()) {
            return qualified(&format!("{value}{suffix}"), file).map(Resolution::only);
        }
        let Some(Setting { value: hosts, file }) = &self.search_registries else {
            return Reference::parse(&format!("{DOCKER_HUB}/{name}{suffix}")).map(Resolution::only);
        };
        let on_host = |host: &String| qualified(&format!("{}/{name}{suffix}", host.trim_end_matches('/')), file);
        let candidates = hosts.iter().map(on_host).collect::<Result<Vec<_>>>()?;
        // Trying each registry in turn would hand the name to a stranger whenever an earlier one fails.
        let starts_with_hub = hosts.first().is_some_and(|host| canonical_host(host) == DOCKER_HUB);
        let source = match &candidates[..] {
            [only] => Ok(only.clone()),
            [first, ..] if starts_with_hub && !self.is_enforcing => Ok(first.clone()),
            _ => Err(Error::Invalid(format!(
                "ambiguous image `{name}`: {} searches [{}]; name its registry, as in {}/{name}{suffix}",
                file.display(),
                hosts.join(", "),
                hosts.first().map_or(DOCKER_HUB, String::as_str)
            ))),
        };
        Ok(Resolution { candidates, source })
    }

    /// Returns the rule with the longest prefix of an image's name, and of those the last, with the rest of the name.
    pub(super) fn rule_for(&self, remote: &RemoteReference) -> Option<(&Rule, String)> {
        let name = Reference::Remote(remote.clone()).to_string();
        let matching = self
            .rules
            .iter()
            .filter_map(|rule| Some((rule, rule.strip_prefix(&name)?)));
        let (rule, rest) = matching.max_by_key(|(rule, _)| rule.prefix.len())?;
        Some((rule, rest.to_owned()))
    }

    /// Fails if the image's name is blocked.
    pub(super) fn check_allowed(&self, remote: &RemoteReference) -> Result<()> {
        match self.rule_for(remote) {
            Some((rule, _)) if rule.blocked => Err(Error::Invalid(format!(
                "{} is blocked in {}",
                rule.prefix,
                rule.file.display()
            ))),
            _ => Ok(()),
        }
    }
}

impl Rule {
    /// Returns the rest of a canonical name that this rule applies to.
    fn strip_prefix<'a>(&self, name: &'a str) -> Option<&'a str> {
        if let Some(domain) = self.prefix.strip_prefix('*') {
            let (host, rest) = name.split_at(name.find([':', '/'])?);
            return host.ends_with(domain).then_some(rest);
        }
        // After a host alone, a colon starts a port, and so another registry's name. As in Podman, a block covers it.
        let separators: &[char] = if self.prefix.contains('/') || self.blocked {
            &['/', ':', '@']
        } else {
            &['/']
        };
        let rest = name.strip_prefix(&self.prefix)?;
        (rest.is_empty() || rest.starts_with(separators)).then_some(rest)
    }
}

/// Parses a name that `file` has produced. Without a registry it would silently become one on Docker Hub.
pub(super) fn qualified_remote(name: &str, file: &Path) -> Result<RemoteReference> {
    match Reference::parse(name) {
        Ok(Reference::Remote(remote)) if short_name(name).is_none() => Ok(remote),
        _ => Err(Error::Invalid(format!(
            "invalid image `{name}` from {}: expected HOST[:PORT]/NAME",
            file.display()
        ))),
    }
}

fn qualified(name: &str, file: &Path) -> Result<Reference> {
    qualified_remote(name, file).map(Reference::Remote)
}

pub(super) fn canonical_prefix(prefix: &str) -> String {
    let prefix = prefix.trim_end_matches('/');
    let (host, path) = prefix.split_at(prefix.find('/').unwrap_or(prefix.len()));
    canonical_host(host) + path
}

/// Returns the files in the order in which they override each other. `named` replaces the main one.
fn files(named: Option<&Path>) -> Result<Vec<PathBuf>> {
    let [system, user] = [PathBuf::from("/etc"), config_home()].map(|dir| dir.join("containers/registries.conf"));
    let bases = if user.exists() { vec![user] } else { vec![system, user] };
    let mut files = vec![named.unwrap_or(&bases[0]).to_owned()];
    for base in bases {
        let mut drop_ins = children(&base.with_added_extension("d"))?;
        drop_ins.retain(|path| path.extension() == Some("conf".as_ref()) && !path.is_dir());
        drop_ins.sort();
        files.extend(drop_ins);
    }
    // Podman records there which registry the user has chosen for a short name.
    let is_root = rustix::process::geteuid().is_root();
    let cache = if is_root {
        Some("/var/cache".into())
    } else {
        xdg::CACHE.find_or_home()
    };
    files.extend(cache.map(|dir| dir.join("containers/short-name-aliases.conf")));
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(texts: &[&str]) -> Result<RegistriesConfig> {
        let mut config = RegistriesConfig::default();
        texts.iter().try_for_each(|text| config.merge(text, Path::new("f")))?;
        Ok(config)
    }

    fn source(texts: &[&str], image: &str) -> String {
        let (name, suffix) = short_name(image).unwrap();
        let source = merged(texts)
            .unwrap()
            .resolve(name, suffix)
            .and_then(|found| found.source);
        source.map_or_else(|error| error.to_string(), |reference| reference.to_string())
    }

    #[test]
    fn an_alias_keeps_the_tag_and_a_later_file_overrides_it() {
        let first = r#"aliases = {app = "own.example:5000/team/app", "a/b" = "own.example/b", bad = "bad"}"#;
        let digest = format!("@sha256:{}", "0".repeat(64));
        assert_eq!(source(&[first], "app:2"), "own.example:5000/team/app:2");
        assert_eq!(
            source(&[first], &format!("a/b{digest}")),
            format!("own.example/b{digest}")
        );
        assert_eq!(
            source(&[first, "aliases.app = 'b.example/x'"], "app"),
            "b.example/x:latest"
        );
        assert_eq!(
            source(&[first, "aliases.app = ''"], "app"),
            "docker.io/library/app:latest"
        );
        assert!(source(&[first], "bad").starts_with("invalid image `bad` from f"));
    }

    #[test]
    fn search_registries_select_one_source_or_none() {
        let hub_first = "unqualified-search-registries = ['docker.io', 'a.example']";
        for (texts, expected) in [
            (
                &["unqualified-search-registries = ['a.example']"][..],
                "a.example/app:1",
            ),
            (&["registries.search.registries = ['a.example']"], "a.example/app:1"),
            (&[hub_first], "docker.io/library/app:1"),
            (&[hub_first, "short-name-mode = 'enforcing'"], "ambiguous image"),
            (
                &["unqualified-search-registries = ['a.example', 'docker.io']"],
                "ambiguous image",
            ),
            (&[hub_first, "unqualified-search-registries = []"], "ambiguous image"),
        ] {
            assert!(source(texts, "app:1").starts_with(expected), "{texts:?}");
        }
    }

    #[test]
    fn blocks_hold_in_every_spelling() {
        for (text, image) in [
            ("registries.block.registries = ['a.example']", "A.example/app"),
            ("registries.block.registries = ['a.example']", "a.example:443/app"),
            ("registry = [{location = 'Index.Docker.io/', blocked = true}]", "app"),
            (
                "registry = [{prefix = 'a.example', blocked = true}, {prefix = 'a.example'}]",
                "a.example/app",
            ),
        ] {
            let Reference::Remote(remote) = Reference::parse(image).unwrap() else {
                panic!("{image} is local");
            };
            assert!(merged(&[text]).unwrap().check_allowed(&remote).is_err(), "{text}");
        }
    }

    #[test]
    fn a_block_that_cannot_be_understood_is_an_error() {
        for text in [
            "[[registry]",
            "registry = [{prefix = 'a.example', blocked = 'true'}]",
            "registry = [{blocked = true}]",
            "registries.block.registries = ['https://a.example']",
        ] {
            assert!(merged(&[text]).is_err(), "{text}");
        }
    }
}
