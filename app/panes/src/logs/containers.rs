//! The logs of containers and pods: `container://`, `kube://` and `pod://`.
//!
//! All are in the CRI format. Their rows show a label and the time of day instead of the format's long prefix.

use std::{os::unix::net::UnixStream, path::Path};

use qd_core::follow::FollowStatus;
use qd_logs_view::{LogPipe, View};

use super::{Fallible, pod_runs::PodRuns, sources::Feeds};

/// The reason that is shown when a log ends without an error.
pub(super) const END_OF_LOG: &str = "end of log";

/// Returns `container://NAME` for `docker://NAME` if this build can read it, and otherwise the location itself.
pub(super) fn through_api(location: &str) -> String {
    match location.strip_prefix("docker://") {
        Some(name) if cfg!(feature = "container") => format!("container://{name}"),
        _ => location.to_owned(),
    }
}

/// Opens a location, unless it has none of these schemes. Returns the source's ID and label.
pub(super) fn open(view: &View, location: &str, feeds: &mut Feeds) -> Fallible<Option<(u32, String)>> {
    let Some((scheme, rest)) = location.split_once("://") else {
        return Ok(None);
    };
    match scheme {
        #[cfg(feature = "container")]
        "container" => {
            let log: qd_container::LogLocation = location.parse()?;
            follow(view, feeds, scheme, log.label(), |out, status| log.follow(out, status)).map(Some)
        }
        #[cfg(feature = "kube")]
        "kube" if qd_kube_client::LogSelector::is_selector(location) => {
            let selector: qd_kube_client::LogSelector = location.parse()?;
            let pods = super::workload::Workload::new(view, feeds);
            // The selector's own source has no lines. It shows the state of the watch, and removing it ends that.
            let label = selector.label();
            follow(view, feeds, scheme, label, |out, status| {
                pods.follow(selector, out, status)
            })
            .map(Some)
        }
        #[cfg(feature = "kube")]
        "kube" => {
            let log: qd_kube_client::LogLocation = location.parse()?;
            follow(view, feeds, scheme, log.label(), |out, status| log.follow(out, status)).map(Some)
        }
        "pod" => {
            if let Some((label, path)) = rest.split_once("?from=") {
                let path = Path::new(path).to_owned();
                let copy = |out: tokio::net::UnixStream, status: FollowStatus| async move {
                    qd_core::follow::follow(&mut PodRuns::new(path, out), &status).await
                };
                return follow(view, feeds, scheme, label.to_owned(), copy).map(Some);
            }
            let invalid = || format!("invalid location {location}: expected pod://LABEL?file=PATH");
            let (label, path) = rest.split_once("?file=").ok_or_else(invalid)?;
            let id = view.add_path(Path::new(path))?.first().copied();
            Ok(id.map(|id| (id, label.to_owned())))
        }
        _ => match crate::missing_engine_error(scheme) {
            Some(error) => Err(error.into()),
            None => Ok(None),
        },
    }
}

/// Adds a source, and starts the task that copies the log into it.
fn follow<E: std::fmt::Display + Send + 'static, F: Future<Output = Result<(), E>> + Send + 'static>(
    view: &View,
    feeds: &mut Feeds,
    scheme: &str,
    label: String,
    copy: impl FnOnce(tokio::net::UnixStream, FollowStatus) -> F,
) -> Fallible<(u32, String)> {
    let _runtime = feeds.runtime.enter();
    let (id, pipe, out) = add_pipe(view, &format!("{scheme}://{label}"))?;
    let copy = Box::pin(copy(out, pipe.status()));
    feeds.tasks.spawn(run(pipe, copy));
    Ok((id, label))
}

/// Adds a source. Returns its ID, its state and the socket that feeds it. Needs a runtime's context.
pub(super) fn add_pipe(view: &View, name: &str) -> std::io::Result<(u32, LogPipe, tokio::net::UnixStream)> {
    let (reader, writer) = UnixStream::pair()?;
    writer.set_nonblocking(true)?;
    let out = tokio::net::UnixStream::from_std(writer)?;
    let (id, pipe) = view.add_pipe(name, Box::new(reader)).map_err(std::io::Error::other)?;
    Ok((id, pipe, out))
}

/// Awaits `copy` while its source is open, and records how it ended.
pub(super) async fn run<E: std::fmt::Display>(pipe: LogPipe, copy: impl Future<Output = Result<(), E>>) {
    let error = pipe.while_open(copy).await.and_then(Result::err);
    pipe.finish(error.map_or_else(|| END_OF_LOG.to_owned(), |error| error.to_string()));
}

/// Returns the program's text in a line of the CRI format.
pub(super) fn cri_message(line: &str) -> Option<&str> {
    let mut words = line.splitn(4, ' ').skip(1);
    let is_cri = matches!((words.next()?, words.next()?), ("stdout" | "stderr", "F" | "P"));
    is_cri.then(|| words.next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cri_prefix_is_removed() {
        assert_eq!(cri_message("2026-01-02T03:04:05Z stderr F  a b"), Some(" a b"));
        assert_eq!(cri_message("2026-01-02T03:04:05Z stdout F"), Some(""));
        assert_eq!(cri_message("cannot write stdout F x"), None);
    }
}
