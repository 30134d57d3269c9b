//! The logs of containers and pods: `container://`, `kube://` and `pod://`.
//!
//! All are in the CRI format. Their rows show a label and the time of day instead of the format's long prefix.

use std::{future::Future, os::unix::net::UnixStream, path::Path};

use qd_logs_view::View;

use super::{Fallible, sources::Feeds};

/// The reason that is shown when a log ends without an error.
pub(super) const END_OF_LOG: &str = "end of log";

/// Opens a location, unless it has none of these schemes. Returns the source's ID and label.
#[cfg_attr(not(any(feature = "container", feature = "kube")), allow(unused_variables))]
pub(super) fn open(view: &View, location: &str, feeds: &mut Feeds) -> Fallible<Option<(u32, String)>> {
    let Some((scheme, rest)) = location.split_once("://") else {
        return Ok(None);
    };
    match scheme {
        #[cfg(feature = "container")]
        "container" => {
            let log: qd_container::LogLocation = location.parse()?;
            follow(view, feeds, scheme, log.label(), |out| log.copy_to(out)).map(Some)
        }
        #[cfg(feature = "kube")]
        "kube" => {
            let log: qd_kube_client::LogLocation = location.parse()?;
            follow(view, feeds, scheme, log.label(), |out| log.copy_to(out)).map(Some)
        }
        "pod" => {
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
fn follow<E: std::fmt::Display, F: Future<Output = Result<(), E>> + Send + 'static>(
    view: &View,
    feeds: &mut Feeds,
    scheme: &str,
    label: String,
    copy: impl FnOnce(tokio::net::UnixStream) -> F,
) -> Fallible<(u32, String)> {
    let (reader, writer) = UnixStream::pair()?;
    writer.set_nonblocking(true)?;
    let _runtime = feeds.runtime.enter();
    let copy = copy(tokio::net::UnixStream::from_std(writer)?);
    let (id, pipe) = view.add_pipe(&format!("{scheme}://{label}"), Box::new(reader))?;
    feeds.tasks.spawn(async move {
        let error = copy.await.err().map(|error| error.to_string());
        pipe.finish(error.unwrap_or_else(|| END_OF_LOG.to_owned()));
    });
    Ok((id, label))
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
