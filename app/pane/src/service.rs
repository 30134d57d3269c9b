//! The work that a front does in a session's server without a pane. Each function runs on a thread of its own.

use std::{io, os::unix::net::UnixStream, path::Path, sync::Arc};

use qd_bus::Outlet;
use qd_core::{Record, Timestamp};
use qd_recorder::{Reader, Redaction};

use crate::Refused;

/// The first word of the request for a [`SessionService`]. The service's name follows, and then the abstract socket on
/// which the command listens. It is no action, so neither a key nor a plugin can send it.
///
/// This request and the next two are words of an action request, because commands and servers of 0.3.0 exchange them so.
pub const CONNECT_REQUEST: &str = "\0connect";

/// The first word of the request that adds a record to the session's own. The event's name and the body follow, and then
/// each field as `NAME=VALUE`. Like [`CONNECT_REQUEST`], it is no action.
pub const RECORD_REQUEST: &str = "\0record";

/// The request that writes the session's pending data to its recording, and returns that file's path. It is no action.
pub const FLUSH_REQUEST: &str = "\0flush";

/// The variable with the path of a tool's socket, which the programs in its panes get. Their `QD_SESSION` is that of the
/// session in which the tool runs, if there is one.
pub const TOOL_SOCKET_VARIABLE: &str = "QD_TOOL_SOCKET";

crate::extension! {
    /// A source of the session's data for the commands in its shells.
    SessionService {
        /// The name by which a command requests it.
        name: &'static str,
        /// Serves one command of the session's user, until either side closes the stream.
        serve: fn(UnixStream) -> io::Result<()>,
    }
}

crate::extension! {
    /// An observer of the effect of each `event:change` that a pane or command records for a service.
    ChangeWatcher {
        /// Starts to watch, and later publishes an `event:recovery` through the session's outlet. Unlike the other
        /// functions here, it runs on the session's thread and must not block.
        start: fn(&Record, &Arc<Outlet>),
    }
}

/// A bundle, and a time in it.
pub type BundleTime<'a> = (&'a Path, Timestamp);

/// Returns the redacted write-up of a session's incidents, followed by the report.
pub type RenderWriteUp = fn(&WriteUpRequest<'_>, &Redaction) -> Result<String, Refused>;

/// The subject of a write-up.
#[derive(Debug, Default)]
pub struct WriteUpRequest<'a> {
    /// The session's recording, which has been flushed, or the reason why it cannot be read.
    pub recording: Option<Result<&'a Reader, &'a str>>,
    /// The bundle and the time cursor, if that is in the past.
    pub past: Option<BundleTime<'a>>,
    /// The selected range of time, if there is one.
    pub range: Option<(Timestamp, Timestamp)>,
    /// The start of the bundle that goes with it.
    pub bundle_start: Option<Timestamp>,
}

/// The source of the Markdown that the action `report` writes.
pub struct ReportSource {
    /// Returns the redacted report on a time in a bundle, or else on the present.
    pub render: fn(Option<BundleTime<'_>>, &Redaction) -> Result<String, Refused>,
    /// Replaces `render` in a session.
    pub write_up: Option<RenderWriteUp>,
}

impl ReportSource {
    /// Creates a source without a write-up.
    pub const fn new(render: fn(Option<BundleTime<'_>>, &Redaction) -> Result<String, Refused>) -> Self {
        Self { render, write_up: None }
    }

    /// Adds the write-up.
    #[must_use]
    pub const fn with_write_up(mut self, write_up: RenderWriteUp) -> Self {
        self.write_up = Some(write_up);
        self
    }
}

impl crate::Extension for ReportSource {}
