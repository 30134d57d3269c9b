//! Reads the flags of `check` and `format` from clap's matches, since the fields of ruff's own types are private.

use std::{ffi::OsString, path::PathBuf};

use clap::{ArgMatches, CommandFactory, FromArgMatches};
use ruff::args::{Args, ConfigArguments, FormatCommand, GlobalConfigArgs};
use toml::{Table, Value};

/// The flags that control messages.
pub(crate) const LOG_FLAGS: &str = "verbose quiet silent color";
/// The flags of both commands that select files and settings.
pub(crate) const SETTING_FLAGS: &str = "config isolated cache_dir exclude extend_exclude extension line_length \
    target_version preview no_preview respect_gitignore no_respect_gitignore force_exclude no_force_exclude";
/// The flags of `check` that take rules, each with its setting in `[lint]`.
const RULE_FLAGS: [(&str, &str); 8] = [
    ("select", "select"),
    ("extend_select", "extend-select"),
    ("ignore", "ignore"),
    ("extend_ignore", "ignore"),
    ("fixable", "fixable"),
    ("extend_fixable", "extend-fixable"),
    ("unfixable", "unfixable"),
    ("extend_unfixable", "unfixable"),
];

/// A command's flags, by their clap IDs. A flag that the command lacks is unset.
#[derive(Clone, Copy)]
pub(crate) struct Options<'a>(pub(crate) &'a ArgMatches);

impl<'a> Options<'a> {
    pub(crate) fn is_set(self, id: &str) -> bool {
        matches!(self.0.try_get_one(id), Ok(Some(&true)))
    }

    pub(crate) fn is_quiet(self) -> bool {
        self.is_set("quiet") || self.is_set("silent")
    }

    /// Returns a flag's values. clap has checked that those which are not paths are UTF-8.
    pub(crate) fn values(self, id: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let values = self.0.try_get_raw(id).ok().flatten();
        values.into_iter().flatten().filter_map(|value| value.to_str())
    }

    pub(crate) fn paths(self) -> Vec<PathBuf> {
        let named = self.0.get_many("files");
        named.map_or_else(|| vec![".".into()], |paths| paths.cloned().collect())
    }

    /// Returns whether the command can change source files, depending on the configuration.
    pub(crate) fn can_write(self) -> bool {
        let is_stdin = self.0.contains_id("stdin_filename") || self.paths() == [PathBuf::from("-")];
        // These modes read files even if standard input is named.
        let ignores_stdin =
            self.is_set("watch") || self.values("add_noqa").chain(self.values("add_ignore")).count() > 0;
        let is_dry_run = ["check", "diff", "show_files", "show_settings"]
            .iter()
            .any(|id| self.is_set(id));
        !is_dry_run && (ignores_stdin || !is_stdin)
    }

    /// Returns a command line of ruff: `start`, then those flags of the lists that the user gave.
    pub(crate) fn command_line(self, start: &[&str], lists: &[&str]) -> Vec<OsString> {
        let mut line: Vec<_> = ["ruff"].iter().chain(start).map(OsString::from).collect();
        for id in lists.iter().flat_map(|list| list.split(' ')) {
            let flag = OsString::from(format!("--{}", id.replace('_', "-")));
            if let Ok(Some(is_set)) = self.0.try_get_one::<bool>(id) {
                line.extend(is_set.then_some(flag));
            } else {
                let values = self.0.get_raw(id).into_iter().flatten();
                line.extend(values.map(|value| OsString::from_iter([&*flag, "=".as_ref(), value])));
            }
        }
        line
    }

    /// Returns the command line's overrides of the configuration. ruff exports this conversion only for `format`, so the
    /// other flags of `check` become its first `--config`, which takes precedence over later ones.
    pub(crate) fn overrides(self) -> anyhow::Result<ConfigArguments> {
        let line = self.command_line(
            &["format", "--config", &self.check_settings().to_string()],
            &[SETTING_FLAGS, "output_format"],
        );
        let matches = Args::command().try_get_matches_from(line)?;
        let format = FormatCommand::from_arg_matches(matches.subcommand_matches("format").unwrap_or(&matches))?;
        Ok(format.partition(GlobalConfigArgs::from_arg_matches(&matches)?)?.1)
    }

    fn check_settings(self) -> Table {
        let mut lint = Table::new();
        for (id, key) in RULE_FLAGS {
            self.values(id).for_each(|rule| append(&mut lint, key, rule));
        }
        for id in ["per_file_ignores", "extend_per_file_ignores"] {
            let mut ignores = Table::new();
            for (pattern, rule) in self.values(id).filter_map(|pair| pair.split_once(':')) {
                append(&mut ignores, pattern.trim(), rule.trim());
            }
            if !ignores.is_empty() {
                lint.insert(id.replace('_', "-"), ignores.into());
            }
        }
        if let Some(pattern) = self.values("dummy_variable_rgx").next() {
            lint.insert("dummy-variable-rgx".into(), pattern.into());
        }
        let mut settings = Table::from_iter([("lint".into(), lint.into())]);
        for id in ["fix", "fix_only", "unsafe_fixes", "show_fixes"] {
            if self.is_set(id) || self.is_set(&format!("no_{id}")) {
                settings.insert(id.replace('_', "-"), self.is_set(id).into());
            }
        }
        settings
    }
}

fn append(table: &mut Table, key: &str, item: &str) {
    if let Value::Array(items) = table.entry(key).or_insert(Value::Array(Vec::new())) {
        items.push(item.into());
    }
}
