//! Finds the files of a command and their settings with ruff's resolver.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
};

use colored::Colorize;
use rayon::prelude::*;
use ruff::args::ConfigArguments;
use ruff_linter::{fs::relativize_path, package::PackageRoot, settings::types::FilePatternSet};
use ruff_python_ast::SourceType;
use ruff_workspace::{
    Settings,
    resolver::{PyprojectConfig, ResolvedFile, Resolver, match_exclusion, project_files_in_path},
};

use crate::options::Options;

/// A command's flags and root configuration.
pub(crate) struct Project<'a> {
    pub(crate) options: Options<'a>,
    pub(crate) config: PyprojectConfig,
    /// Whether finding no files logs a warning.
    pub(crate) warns_if_empty: bool,
    overrides: ConfigArguments,
}

pub(crate) struct Sources<'a> {
    pub(crate) files: Vec<ResolvedFile>,
    /// The errors of the directory walk, each with its path if known.
    pub(crate) errors: Vec<(Option<PathBuf>, String)>,
    pub(crate) resolver: Resolver<'a>,
}

pub(crate) struct Source<'a> {
    pub(crate) path: &'a Path,
    pub(crate) package: Option<PackageRoot<'a>>,
    pub(crate) settings: &'a Settings,
}

impl<'a> Project<'a> {
    pub(crate) fn load(options: Options<'a>) -> anyhow::Result<Self> {
        let overrides = options.overrides()?;
        let stdin_name = options.0.get_one("stdin_filename").map(PathBuf::as_path);
        let config = ruff::resolve::resolve(&overrides, stdin_name)?;
        Ok(Self {
            options,
            config,
            warns_if_empty: true,
            overrides,
        })
    }

    /// Walks the named paths. Returns `None` if there is neither a wanted file nor an error.
    pub(crate) fn sources(&self, is_wanted: fn(SourceType) -> bool) -> anyhow::Result<Option<Sources<'_>>> {
        let (entries, resolver) = project_files_in_path(&self.options.paths(), &self.config, &self.overrides)?;
        let (mut files, mut errors) = (Vec::new(), Vec::new());
        for entry in entries {
            match entry {
                Ok(file) => files.extend(is_wanted(SourceType::from(file.path())).then_some(file)),
                Err(error) => {
                    let message = error.io_error().map_or(error.to_string(), ToString::to_string);
                    errors.push(match error {
                        ignore::Error::WithPath { path, .. } => (Some(path), message),
                        _ => (None, message),
                    });
                }
            }
        }
        if files.is_empty() && errors.is_empty() {
            if self.warns_if_empty {
                ruff_linter::warn_user_once!("No Python files found under the given path(s)");
            }
            return Ok(None);
        }
        Ok(Some(Sources {
            files,
            errors,
            resolver,
        }))
    }
}

impl Sources<'_> {
    /// Processes the files in parallel, without those in the command's own `exclude` setting.
    pub(crate) fn map<T: Send>(
        &self,
        exclude: fn(&Settings) -> &FilePatternSet,
        process: impl Fn(&Source<'_>) -> T + Sync,
    ) -> Vec<T> {
        let paths: Vec<_> = self.files.iter().map(ResolvedFile::path).collect();
        let packages = self.resolver.package_roots(&paths);
        let results = self.files.par_iter().filter_map(|file| {
            let (path, settings) = (file.path(), self.resolver.resolve(file.path()));
            let package = path.parent().and_then(|directory| *packages.get(directory)?);
            let is_exempt = file.is_root() && !settings.file_resolver.force_exclude;
            let is_included = is_exempt || !match_exclusion(path, file.file_name(), exclude(settings));
            is_included.then(|| {
                process(&Source {
                    path,
                    package,
                    settings,
                })
            })
        });
        results.collect()
    }
}

/// Returns ruff's message for a failed operation, such as "read".
pub(crate) fn failure(operation: &str, path: Option<&Path>, cause: impl Display) -> String {
    let Some(path) = path else {
        return format!("{} {cause}", "Encountered error:".bold());
    };
    let start = format!("Failed to {operation} ");
    format!("{}{}{} {cause}", start.bold(), relativize_path(path).bold(), ":".bold())
}
