//! The logs of containers and pods: `container://`, `kube://` and `pod://`.
//!
//! All are in the CRI format. Their rows show a label and the time of day instead of the format's long prefix.

use std::{
    collections::{BTreeMap, HashSet},
    io,
    os::unix::net::UnixStream,
    path::Path,
    sync::Arc,
};

use parking_lot::Mutex;
use qd_logs_view::View;
use qd_pane::{
    Fronts,
    log_scheme::{LogScheme, LogSet, LogStream, LogTask},
};

use super::{Fallible, pod_runs::PodRuns, sources::Feeds};

/// The reason that is shown when a log ends without an error.
pub(super) const END_OF_LOG: &str = "end of log";

fn find_scheme(fronts: Fronts, name: &str) -> Option<&'static LogScheme> {
    fronts.extensions::<LogScheme>().find(|scheme| scheme.name == name)
}

/// Returns `container://NAME` for `docker://NAME` if this build can read it, and otherwise the location itself.
pub(super) fn through_api(fronts: Fronts, location: &str) -> String {
    match location.strip_prefix("docker://") {
        Some(name) if find_scheme(fronts, "container").is_some() => format!("container://{name}"),
        _ => location.to_owned(),
    }
}

/// Opens a location, unless it has none of these schemes. Returns the source's ID and label.
pub(super) fn open(view: &View, location: &str, feeds: &Feeds) -> Fallible<Option<(u32, String)>> {
    let Some((scheme, rest)) = location.split_once("://") else {
        return Ok(None);
    };
    let log = if let Some(scheme) = find_scheme(feeds.context.fronts, scheme) {
        let shown = SelectedLogs {
            view: view.clone(),
            labels: Arc::clone(&feeds.labels),
            keys: Arc::clone(&feeds.selected),
        };
        (scheme.open)(location, Arc::new(shown))?
    } else if scheme != "pod" {
        let missing = feeds.context.fronts.missing_engine_error(scheme);
        return missing.map_or(Ok(None), |error| Err(error.into()));
    } else if let Some((label, path)) = rest.split_once("?from=") {
        let path = Path::new(path).to_owned();
        LogStream::new(label.to_owned(), async |out, status| {
            qd_core::follow::follow(&mut PodRuns::new(path, out), &status).await
        })
    } else {
        let invalid = || format!("invalid location {location}: expected pod://LABEL?file=PATH");
        let (label, path) = rest.split_once("?file=").ok_or_else(invalid)?;
        let id = view.add_path(Path::new(path))?.first().copied();
        return Ok(id.map(|id| (id, label.to_owned())));
    };
    let (_runtime, label) = (feeds.context.runtime.enter(), log.label.clone());
    let (id, copy) = add_source(view, scheme, log)?;
    feeds.tasks.lock().spawn(copy);
    Ok(Some((id, label)))
}

/// Adds a source. Returns its ID, and the task that copies the log while the source is open and records how it ended.
/// Needs a runtime's context.
fn add_source(view: &View, scheme: &str, log: LogStream) -> io::Result<(u32, LogTask<()>)> {
    let (reader, writer) = UnixStream::pair()?;
    writer.set_nonblocking(true)?;
    let out = tokio::net::UnixStream::from_std(writer)?;
    let name = format!("{scheme}://{}", log.label);
    let (id, pipe) = view.add_pipe(&name, Box::new(reader)).map_err(io::Error::other)?;
    let copy = (log.copy)(out, pipe.status());
    let run = async move {
        let error = pipe.while_open(copy).await.and_then(Result::err);
        pipe.finish(error.unwrap_or_else(|| END_OF_LOG.to_owned()));
    };
    Ok((id, Box::pin(run)))
}

/// The logs that a pane's selectors have found.
struct SelectedLogs {
    view: View,
    labels: Arc<Mutex<BTreeMap<u32, String>>>,
    keys: Arc<Mutex<HashSet<String>>>,
}

impl LogSet for SelectedLogs {
    fn add(&self, scheme: &str, key: &str, log: LogStream) -> io::Result<Option<(u32, LogTask<()>)>> {
        if !self.keys.lock().insert(key.to_owned()) {
            return Ok(None);
        }
        let label = log.label.clone();
        let (id, copy) = add_source(&self.view, scheme, log)?;
        self.labels.lock().insert(id, label);
        Ok(Some((id, copy)))
    }

    fn remove(&self, id: u32, key: &str) {
        let _removed_by_the_user = self.view.remove(id);
        self.labels.lock().remove(&id);
        self.keys.lock().remove(key);
    }
}
