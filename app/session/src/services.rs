//! Connects a command in a shell to the service of a front, which needs no pane.

use std::{
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixStream},
    },
};

use qd_os::access::Access;
use qd_pane::{Fronts, service::SessionService};

use crate::{error::Error, event_loop::BackgroundTask};

/// Returns a task that connects the service with this name to the abstract socket of a command.
pub(crate) fn connect(name: &str, socket: String, fronts: Fronts) -> BackgroundTask {
    let mut services = fronts.extensions::<SessionService>();
    let service = services.find(|service| service.name == name);
    let connect = move || -> io::Result<String> {
        let serve = service.ok_or(io::ErrorKind::Unsupported)?.serve;
        let stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(socket)?)?;
        if !Access::Owner.admits(&stream) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let thread = std::thread::Builder::new().name("qd-service".to_owned());
        thread.spawn(move || serve(stream)).map(|_detached| String::new())
    };
    Box::new(move || connect().map_err(Error::refused))
}
