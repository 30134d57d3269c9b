//! Finding and merging kubeconfig files.

use std::{
    env,
    path::{Path, PathBuf},
};

use kube::config::{Kubeconfig, KubeconfigError};

use crate::Error;

/// The context name of a client that uses its pod's service account.
const IN_CLUSTER: &str = "in-cluster";

/// The choice of cluster and credentials.
///
/// The default reads the files in `KUBECONFIG`, or else `~/.kube/config`. If none of them exists and the process runs
/// in a pod, it uses the pod's service account.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientConfig {
    /// A kubeconfig file, or several separated by colons as in `KUBECONFIG`.
    pub kubeconfig: Option<PathBuf>,
    /// The context to use (default: the current context at the time of connecting).
    pub context: Option<String>,
    /// Uses the pod's service account and ignores the other fields.
    pub in_cluster: bool,
}

/// A context's settings, with the files that they were read from.
pub(crate) struct LoadedConfig {
    pub(crate) config: kube::Config,
    pub(crate) context: String,
    pub(crate) files: Vec<PathBuf>,
}

impl ClientConfig {
    /// Returns the names of all contexts, sorted. Reads files, so it may block.
    pub fn contexts(&self) -> Result<Vec<String>, Error> {
        Ok(context_names(&merge(&self.files()?)?))
    }

    /// Returns the absolute paths of the kubeconfig files that exist. Like kubectl, skips the others in a list.
    pub fn files(&self) -> Result<Vec<PathBuf>, Error> {
        let from_env = || {
            env::var_os("KUBECONFIG")
                .filter(|list| !list.is_empty())
                .map(PathBuf::from)
        };
        let default = || env::home_dir().unwrap_or_else(|| "/".into()).join(".kube/config");
        let list = self.kubeconfig.clone().or_else(from_env).unwrap_or_else(default);
        let mut files = if list.exists() {
            vec![list.clone()]
        } else {
            env::split_paths(&list).collect()
        };
        // A file that cannot be inspected stays, so that reading it reports the cause.
        files.retain(|file| !file.as_os_str().is_empty() && file.try_exists().unwrap_or(true));
        if files.is_empty() {
            return Err(Error::NoKubeconfig(list.display().to_string()));
        }
        Ok(files
            .into_iter()
            .map(|file| std::path::absolute(&file).unwrap_or(file))
            .collect())
    }

    pub(crate) fn load(&self) -> Result<LoadedConfig, Error> {
        if self.in_cluster {
            return in_cluster();
        }
        let may_fall_back = self.kubeconfig.is_none()
            && self.context.as_deref().is_none_or(|context| context == IN_CLUSTER)
            && env::var_os("KUBERNETES_SERVICE_HOST").is_some();
        let files = match self.files() {
            Err(_) if may_fall_back => return in_cluster(),
            files => files?,
        };
        let mut merged = merge(&files)?;
        let names = context_names(&merged);
        let known = if names.is_empty() {
            "none".to_owned()
        } else {
            names.join(", ")
        };
        let Some(context) = self.context.clone().or(merged.current_context) else {
            return Err(Error::Config(format!(
                "the kubeconfig has no current context; choose one (known: {known})"
            )));
        };
        if !names.contains(&context) {
            return Err(Error::Config(format!(
                "context `{context}` not found in the kubeconfig (known: {known})"
            )));
        }
        merged.current_context = Some(context.clone());
        let config = kube::Config::try_from(merged)
            .map_err(|error| Error::Config(format!("invalid context `{context}`: {error}")))?;
        Ok(LoadedConfig { config, context, files })
    }
}

fn in_cluster() -> Result<LoadedConfig, Error> {
    let config = kube::Config::incluster()
        .map_err(|error| Error::Config(format!("cannot use the in-cluster service account: {error}")))?;
    Ok(LoadedConfig {
        config,
        context: IN_CLUSTER.to_owned(),
        files: Vec::new(),
    })
}

fn context_names(config: &Kubeconfig) -> Vec<String> {
    let mut names: Vec<String> = config.contexts.iter().map(|context| context.name.clone()).collect();
    names.sort();
    names
}

/// Merges `files`. The first file that sets a value wins.
fn merge(files: &[PathBuf]) -> Result<Kubeconfig, Error> {
    files.iter().try_fold(Kubeconfig::default(), |merged, file| {
        let mut next = Kubeconfig::read_from(file).map_err(|error| read_error(file, &error))?;
        // kubectl writes an empty string for an unset context.
        next.current_context.take_if(|name| name.is_empty());
        merged.merge(next).map_err(|error| read_error(file, &error))
    })
}

fn read_error(file: &Path, error: &KubeconfigError) -> Error {
    let cause = match error {
        KubeconfigError::ReadConfig(cause, _) => cause.to_string(),
        // The parser's message quotes the surrounding lines, which may hold a token.
        KubeconfigError::Parse(cause) => match cause.location() {
            Some(at) => format!("invalid YAML or field at line {}, column {}", at.line(), at.column()),
            None => "invalid YAML".to_owned(),
        },
        other => other.to_string(),
    };
    Error::Config(format!("cannot read kubeconfig {}: {cause}", file.display()))
}
