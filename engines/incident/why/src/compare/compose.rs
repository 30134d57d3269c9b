//! Compares a container with its Compose files and `.env` as they are now. Compose itself is not run.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use qd_core::Timestamp;
use qd_diagnosis::{Text, text};
use qd_host_model::Container;
use qd_inspect::{ProcessDir, fields::lossy, files::modified};
use serde_yaml_ng::Value;

use super::{drift::Drift, variables};
use crate::{
    inspection::{Subject, quote_path, shell_path},
    storage::FileView,
};

const MAX_FILE_BYTES: u64 = 256 << 10;
const MAX_FILES: usize = 8;
/// The YAML parser's time grows with the square of the depth of brackets.
const MAX_BRACKET_DEPTH: usize = 64;

/// A file of a project. Its text may have secrets.
#[derive(Clone, Default)]
struct ProjectFile {
    path: PathBuf,
    changed_at: Timestamp,
    text: String,
}

/// The value that the files give a setting, and the last edit that could have changed it.
struct Declared {
    /// `None` if it cannot be computed.
    value: Option<String>,
    edit: (Timestamp, PathBuf),
}

/// One service, merged from the files of its project.
#[derive(Default)]
struct Definition {
    variables: BTreeMap<String, Declared>,
    image: Option<Declared>,
    ports: Vec<Declared>,
}

/// Returns whether Compose reads a text as a number unless it is quoted, as it does `022` and `1_000`.
fn may_be_number(text: &str) -> bool {
    let has_only_digits = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'_');
    has_only_digits && text.len() > 1 && (text.starts_with('0') || text.contains('_'))
}

fn parse_document(text: &str) -> Option<Value> {
    let mut depths = text.bytes().scan(0_usize, |depth, byte| {
        match byte {
            b'[' | b'{' => *depth += 1,
            b']' | b'}' => *depth = depth.saturating_sub(1),
            _ => {}
        }
        Some(*depth)
    });
    if depths.any(|depth| depth > MAX_BRACKET_DEPTH) {
        return None;
    }
    let mut document: Value = serde_yaml_ng::from_str(text.trim_start_matches('\u{feff}')).ok()?;
    document.apply_merge().ok()?;
    Some(document)
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) if !may_be_number(text) => Some(text.clone()),
        // Compose may write other scalars differently than they are parsed here, as `1.10` and `True`.
        Value::Number(number) if number.is_i64() => Some(number.to_string()),
        _ => None,
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_sequence().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Returns the entries of `environment`, which is a map or a list.
fn environment(value: &Value) -> Vec<(String, Option<String>)> {
    if let Some(map) = value.as_mapping() {
        return map
            .iter()
            .filter_map(|(name, value)| Some((scalar(name)?, scalar(value))))
            .collect();
    }
    let split = |entry: &str| match entry.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (entry.to_owned(), None),
    };
    items(value).iter().filter_map(Value::as_str).map(split).collect()
}

impl Definition {
    /// Reads a service. Returns the path of a Compose file that is invalid as the error.
    fn new(
        name: &str,
        files: &[ProjectFile],
        dotenv: &[ProjectFile],
        read: impl Fn(&Path) -> Option<ProjectFile>,
    ) -> Result<Self, PathBuf> {
        let substitutes = BTreeMap::from_iter(dotenv.iter().flat_map(|file| variables::parse(&file.text)));
        let edit = |file: &ProjectFile| (file.changed_at, file.path.clone());
        let (mut definition, mut inline) = (Self::default(), BTreeMap::new());
        for file in files {
            let document = parse_document(&file.text).ok_or_else(|| file.path.clone())?;
            let service = &document["services"][name];
            // With `!reset` or `!override`, a setting replaces that of the earlier files instead of adding to it.
            let is_replaced = |key: &str| {
                [service, &service[key]]
                    .iter()
                    .any(|value| matches!(value, Value::Tagged(_)))
            };
            if is_replaced("env_file") {
                definition.variables.clear();
            }
            if is_replaced("environment") {
                inline.clear();
            }
            if is_replaced("ports") {
                definition.ports.clear();
            }
            definition.image.take_if(|_| is_replaced("image"));
            let declare = |text: Option<String>| {
                let is_computed = text.as_ref().is_some_and(|text| text.contains('$'));
                let sources = dotenv.iter().filter(|_| is_computed);
                Declared {
                    value: text.and_then(|text| variables::interpolate(&text, &substitutes)),
                    edit: sources.map(edit).fold(edit(file), Ord::max),
                }
            };
            let entries = items(&service["env_file"]).iter().filter(|entry| !entry.is_null());
            for (index, entry) in entries.enumerate() {
                let path = entry.as_str().or_else(|| entry["path"].as_str());
                let is_comparable = index < MAX_FILES && entry["format"].is_null();
                let listed = path.filter(|_| is_comparable).and_then(|path| read(Path::new(path)));
                let Some(listed) = listed.filter(|listed| !listed.text.contains('\0')) else {
                    // It may override any variable of the files before it.
                    definition.variables.clear();
                    continue;
                };
                for (name, value) in variables::parse(&listed.text) {
                    let edit = edit(&listed).max(edit(file));
                    definition.variables.insert(name, Declared { value, edit });
                }
            }
            if !service["extends"].is_null() {
                // The other service's `environment` is not read, and overrides these.
                definition.variables.clear();
            }
            let entries = environment(&service["environment"]).into_iter();
            inline.extend(entries.map(|(name, value)| (name, declare(value))));
            if let Some(image) = scalar(&service["image"]) {
                definition.image = Some(declare(Some(image)));
            }
            definition
                .ports
                .extend(items(&service["ports"]).iter().map(|port| declare(scalar(port))));
        }
        // `environment` overrides `env_file`, whichever file has it.
        definition.variables.extend(inline);
        Ok(definition)
    }

    /// Returns the differences in the settings that may have changed since the container was created.
    fn compare(&self, container: &Container) -> Option<Drift> {
        let (mut drift, mut edits) = (Drift::default(), Vec::new());
        let mut differs = |declared: &Declared, is_current: &dyn Fn(&str) -> bool| {
            let is_newer = declared.edit.0 > container.created_at;
            let is_different = is_newer && declared.value.as_deref().is_some_and(|value| !is_current(value));
            edits.extend(is_different.then(|| declared.edit.clone()));
            is_different
        };
        for (name, declared) in &self.variables {
            if differs(declared, &|value| {
                container.variables.get(name) == Some(&Container::fingerprint(value))
            }) {
                drift.variables.push(name.clone());
            }
        }
        // Podman adds the registry and the tag to a name.
        let is_image = |name: &str| {
            let names = [name.to_owned(), format!("{name}:latest")];
            let own = container.image.as_ref();
            own.is_none_or(|own| own.starts_with("sha256:") || names.iter().any(|name| own.ends_with(name)))
        };
        if self.image.as_ref().is_some_and(|image| differs(image, &is_image)) {
            drift.settings.push("image".to_owned());
        }
        let is_published = |mapping: &str| {
            let mut ports = mapping.rsplit(':').map(|port| port.parse::<u16>().ok());
            let (Some(Some(inner)), Some(Some(outer @ 1..))) = (ports.next(), ports.next()) else {
                return true;
            };
            let mut published = container.published_ports.iter();
            published.any(|(address, port)| (address.port(), *port) == (outer, inner))
        };
        if self.ports.iter().any(|port| differs(port, &is_published)) {
            drift.settings.push("ports".to_owned());
        }
        (drift.changed_at, drift.file) = edits.into_iter().max()?;
        // The runtime resets the count at a manual start.
        drift.restarted_at = container
            .lifecycle
            .started_at
            .filter(|_| container.lifecycle.restarts == 0);
        Some(drift)
    }
}

/// Returns how a container differs from its project's files, or the reason why that is unknown.
pub(super) fn drift(subject: Subject<'_>) -> Result<Option<Drift>, Text> {
    let Some(container) = subject.container().filter(|container| !container.is_one_off) else {
        return Ok(None);
    };
    let Some((directory, service)) = container.project_directory.as_ref().zip(container.service.as_ref()) else {
        return Ok(None);
    };
    let host = FileView::host();
    let read = |path: &Path| {
        let path = Path::new(directory).join(path);
        let changed_at = modified(&host.resolve(&path).file.ok()?);
        let text = lossy(ProcessDir::own().read_file(path.to_str()?, MAX_FILE_BYTES).ok()?);
        Some(ProjectFile { path, changed_at, text })
    };
    let unknown = |path: &Path| {
        let (entity, path) = (&subject.service.entity, quote_path(path));
        text!(
            "{} was not compared with {}, which is unreadable or invalid",
            entity,
            path
        )
    };
    let paths = container.compose_files.iter().take(MAX_FILES).map(Path::new);
    let files = Result::<Vec<_>, _>::from_iter(paths.map(|path| read(path).ok_or_else(|| unknown(path))))?;
    let named = container.compose_env_files.iter().take(MAX_FILES).map(String::as_str);
    let paths = named.chain(container.compose_env_files.is_empty().then_some(".env"));
    let dotenv = Vec::from_iter(paths.filter_map(|path| read(Path::new(path))));
    let definition = Definition::new(service, &files, &dotenv, read).map_err(|path| unknown(&path))?;
    Ok(definition.compare(container).map(|drift| Drift {
        advice: text!(
            "Next: run `{} compose up -d {}` in {}, with the options that started the project.",
            container.client,
            shell_path(service),
            quote_path(directory)
        ),
        ..drift
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPOSE: &str = "
x-common: &common
  image: shop:${TAG}
services:
  app:
    <<: *common
    env_file: app.env
    ports: ['8080:80', '53:53/udp']
    environment: {PASSWORD: '${PASSWORD}', FROM_SHELL: '${OTHER:-1}', LEVEL: info}";

    fn drift(dotenv: &str, dotenv_changed_at: i64) -> Option<Drift> {
        compare(&[COMPOSE], 1, dotenv, dotenv_changed_at).unwrap()
    }

    /// Compares a container from the time 5 with its files.
    fn compare(
        texts: &[&str],
        changed_at: i64,
        dotenv: &str,
        dotenv_changed_at: i64,
    ) -> Result<Option<Drift>, PathBuf> {
        let file = |path: &str, changed_at, text: &str| ProjectFile {
            path: path.into(),
            changed_at: Timestamp(changed_at),
            text: text.to_owned(),
        };
        let mut container = Container {
            created_at: Timestamp(5),
            image: Some("shop:1".to_owned()),
            ..Container::default()
        };
        container.published_ports.push((([0, 0, 0, 0], 8080).into(), 80));
        for (name, value) in [("PASSWORD", "plum"), ("FROM_SHELL", "2"), ("LEVEL", "info")] {
            container
                .variables
                .insert(name.to_owned(), Container::fingerprint(value));
        }
        let files = Vec::from_iter(texts.iter().map(|text| file("compose.yaml", changed_at, text)));
        let dotenv = [file(".env", dotenv_changed_at, dotenv)];
        let read = |path: &Path| (path == Path::new("app.env")).then(|| file("app.env", 9, "LEVEL=debug"));
        Ok(Definition::new("app", &files, &dotenv, read)?.compare(&container))
    }

    #[test]
    fn the_way_the_files_were_saved_changes_no_result() {
        let saves: [fn(&str) -> String; 3] = [
            |text| format!("\u{feff}{}", text.trim_start()),
            |text| text.replace('\n', "\r\n"),
            |text| format!("# {}\n{text}", "x".repeat(100_000)),
        ];
        for save in saves {
            let compared = |dotenv| compare(&[&save(COMPOSE)], 9, &save(dotenv), 9).unwrap();
            assert_eq!(compared("PASSWORD=plum\nTAG=1\n"), None);
            assert_eq!(compared("PASSWORD=pear\nTAG=1\n").unwrap().variables, ["PASSWORD"]);
        }
        for dotenv in [
            "PASSWORD=plum\t# note",
            "PASSWORD=plum\rTAG=1",
            "PASSWORD=pl\u{fffd}m",
            "PASSWORD=\"pl",
        ] {
            assert_eq!(drift(dotenv, 9), None, "{dotenv:?}");
        }
    }

    #[test]
    fn a_setting_that_may_be_overridden_or_read_otherwise_is_no_difference() {
        let base = "services: {app: {image: 'shop:2', ports: ['81:80'], environment: {LEVEL: debug}}}";
        for texts in [
            &[
                base,
                "services: {app: {image: !reset null, ports: !override ['8080:80'], environment: !reset {}}}",
            ][..],
            &["services: {app: {env_file: [app.env, unreadable.env]}}"],
            &["services: {app: {env_file: [{path: app.env, format: raw}]}}"],
            &["services: {app: {env_file: app.env, extends: base}}"],
            &["services: {app: {environment: {UMASK: 022}}}"],
            &["services: [1]"],
            &[""],
        ] {
            assert_eq!(compare(texts, 9, "", 1), Ok(None), "{texts:?}");
        }
    }

    #[test]
    fn a_damaged_file_is_reported_as_invalid() {
        let utf16 = String::from_iter(COMPOSE.chars().flat_map(|letter| [letter, '\0']));
        let level = |index: usize| format!("a{}: &a{0} [{}]\n", index + 1, format!("*a{index},").repeat(9));
        let aliases = format!("a0: &a0 x\n{}", String::from_iter((0..12).map(level)));
        for text in [
            utf16,
            aliases,
            "[".repeat(200_000),
            "- ".repeat(10_000),
            "a: &a [*a]".to_owned(),
            COMPOSE.replace("  ", "\t"),
        ] {
            assert!(compare(&[&text], 9, "", 1).is_err(), "{text:.80}");
        }
    }

    #[test]
    fn only_settings_that_are_newer_and_differ_are_named() {
        assert_eq!(drift("TAG=1\nPASSWORD=plum", 9), None);
        assert_eq!(drift("TAG=2\nPASSWORD=pear", 1), None);
        let found = drift("TAG=2\nPASSWORD=pear", 9).unwrap();
        assert!(!format!("{found:?}").contains("pear"));
        assert_eq!(found.file, Path::new(".env"));
        assert_eq!([found.variables, found.settings].concat(), ["PASSWORD", "image"]);
    }
}
