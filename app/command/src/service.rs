//! Connects a command to a [`SessionService`](qd_pane::service::SessionService) of the session in whose shell it runs.

use std::{
    fs,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener, UnixStream},
    },
    path::PathBuf,
    time::UNIX_EPOCH,
};

use qd_os::access::Access;
use qd_pane::service::{CONNECT_REQUEST, FLUSH_REQUEST, RECORD_REQUEST};
use qd_proto::{ActionRequest, Purpose, ServerMsg};

use crate::session;

/// Returns the output of a request that has succeeded.
fn request(words: &[&str]) -> Option<String> {
    request_in(&session::current_session()?, words)
}

fn request_in(name: &str, words: &[&str]) -> Option<String> {
    let request = ActionRequest {
        words: words.iter().map(|word| (*word).to_owned()).collect(),
        cwd: None,
        from_pane: None,
    };
    match session::sockets()
        .ask_unless_stuck(name, Purpose::Action(request))
        .ok()?
    {
        ServerMsg::Action(reply) if reply.status == 0 => Some(reply.output),
        _ => None,
    }
}

/// Returns whether this command runs in a session whose root view is on.
pub fn has_root_view() -> bool {
    let status = || serde_json::from_str::<serde_json::Value>(&request(&["console-status"])?).ok();
    !qd_root::is_root() && status().is_some_and(|status| status["root_view"] == true)
}

/// Adds a record to the session in whose pane this command runs. Returns false outside a session, or if it is refused.
pub fn record(event: &str, body: &str, fields: &[(&str, &str)]) -> bool {
    session::current_session().is_some_and(|session| record_in(&session, event, body, fields))
}

/// Adds a record to a session. Returns false if that does not run, or refuses it.
pub fn record_in(session: &str, event: &str, body: &str, fields: &[(&str, &str)]) -> bool {
    let fields = Vec::from_iter(fields.iter().map(|(name, value)| format!("{name}={value}")));
    let words = [RECORD_REQUEST, event, body].into_iter();
    request_in(session, &Vec::from_iter(words.chain(fields.iter().map(String::as_str)))).is_some()
}

/// Brings the recording of the session in whose pane this command runs up to date, and returns its path.
pub fn flushed_recording() -> Option<PathBuf> {
    request(&[FLUSH_REQUEST]).map(PathBuf::from)
}

/// Returns a stream to a service. There is none outside a session or in an older one, nor from other namespaces or a
/// chroot, where the command is about another machine than the panes.
pub fn connect(service: &str) -> Option<UnixStream> {
    let name = format!("qd-{}-{}", std::process::id(), UNIX_EPOCH.elapsed().ok()?.as_nanos());
    session::current_session()?;
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name).ok()?).ok()?;
    listener.set_nonblocking(true).ok()?;
    // The session has connected when it responds.
    request(&[CONNECT_REQUEST, service, &name])?;
    let mut streams = listener.incoming().map_while(Result::ok);
    let stream = streams.find(|stream| Access::Owner.admits(stream))?;
    let server = qd_os::socket::peer_pid(&stream)?;
    let is_shared = |entry: &&str| {
        let own = fs::File::open(format!("/proc/self/{entry}"));
        own.is_ok_and(|own| qd_os::socket::is_same_file(&own, format!("/proc/{server}/{entry}").as_ref()))
    };
    ["ns/mnt", "ns/pid", "root"].iter().all(is_shared).then_some(stream)
}
