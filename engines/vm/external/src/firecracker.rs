//! Firecracker's command line and API.

use std::{
    fs::File,
    io,
    os::{fd::OwnedFd, unix::net::UnixStream},
    time::Duration,
};

use qd_http::client;
use serde_json::Value;

use crate::{Disk, Error, Guest, Interface, Manager, State, channel::Socket, files, process::Process, qemu};

const DEFAULT_SOCKET: &str = "/run/firecracker.socket";
const MAX_RESPONSE_BYTES: usize = 1 << 20;

pub(crate) fn describe(process: &Process) -> Guest {
    let mut guest = Guest {
        id: format!("firecracker:{}", process.pid),
        name: process
            .flag("--id")
            .map_or_else(|| format!("firecracker-{}", process.pid), str::to_owned),
        manager: Manager::Firecracker,
        manager_log: process.flag("--log-path").map(|it| process.resolve(it)),
        definition: qemu::definition(process),
        ..Guest::default()
    };
    qemu::use_stdio(&mut guest, process);
    if let Some(Ok(text)) = process.flag("--config-file").map(|it| files::read(process.resolve(it))) {
        configure(&mut guest, process, &serde_json::from_str(&text).unwrap_or_default());
    }
    if process.args.iter().any(|it| it == "--no-api") {
        guest.uncontrollable = Some("it was started with --no-api".to_owned());
        // Only the API can pause it, and the process exits with the guest.
        guest.state = State::Running;
    }
    guest
}

fn configure(guest: &mut Guest, process: &Process, config: &Value) {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let disk = |drive: &Value| Disk {
        target: text(&drive["drive_id"]).unwrap_or_default(),
        path: drive["path_on_host"]
            .as_str()
            .map(|it| process.resolve(it))
            .unwrap_or_default(),
        format: Some("raw".to_owned()),
        read_only: drive["is_read_only"] == true,
        ..Disk::default()
    };
    let interface = |net: &Value| Interface {
        mac: net["guest_mac"].as_str().map(str::to_lowercase),
        device: text(&net["host_dev_name"]),
        source: "tap".to_owned(),
        ..Interface::default()
    };
    let arguments = text(&config["boot-source"]["boot_args"]);
    std::sync::Arc::make_mut(&mut guest.access.setup).kernel_arguments = arguments;
    guest.vcpus = config["machine-config"]["vcpu_count"].as_u64();
    guest.mem_size_mib = config["machine-config"]["mem_size_mib"].as_u64();
    guest.disks = config["drives"].as_array().map(|all| all.iter().map(disk).collect());
    guest.interfaces = config["network-interfaces"]
        .as_array()
        .map(|all| all.iter().map(interface).collect());
}

/// Reads the state and the configuration from the API.
pub(crate) fn query(guest: &mut Guest, process: &Process, timeout: Duration) -> Result<(), Error> {
    match request(process, "GET", "/", "", timeout)?["state"].as_str() {
        Some("Running") => guest.set_state(State::Running, ""),
        Some("Paused") => guest.set_state(State::Paused, "user"),
        Some("Not started") => guest.set_state(State::ShutOff, "not started"),
        _ => return Err("its API: invalid response".into()),
    }
    if let Ok(config) = request(process, "GET", "/vm/config", "", timeout) {
        configure(guest, process, &config);
        guest.definition = files::redact(&format!("{config:#}"));
    }
    Ok(())
}

pub(crate) fn request(
    process: &Process,
    method: &str,
    path: &str,
    body: &'static str,
    timeout: Duration,
) -> Result<Value, Error> {
    let socket = Socket::Unix(process.flag("--api-sock").unwrap_or(DEFAULT_SOCKET).to_owned());
    // The API serves several clients, so only the socket's owner matters.
    socket.client(process)?;
    exchange(socket.connect(process)?, method, path, body, timeout)
}

/// Sends one request on a new connection to the API.
pub(crate) fn exchange(
    connection: File,
    method: &str,
    path: &str,
    body: &'static str,
    timeout: Duration,
) -> Result<Value, Error> {
    let stream = UnixStream::from(OwnedFd::from(connection));
    let exchange = async {
        stream.set_nonblocking(true)?;
        let mut connection = client::connect(tokio::net::UnixStream::from_std(stream)?).await?;
        let request = hyper::Request::builder()
            .method(method)
            .uri(path)
            .header("Host", "localhost");
        let request = request.header("Content-Type", "application/json").body(body.into())?;
        client::send(&mut connection, request, MAX_RESPONSE_BYTES).await
    };
    let limited = async { tokio::time::timeout(timeout, exchange).await?.map_err(io::Error::other) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (status, body) = runtime
        .and_then(|it| it.block_on(limited))
        .map_err(|error| Error::io("its API", error))?;
    let response: Value = serde_json::from_slice(&body).unwrap_or_default();
    if status.is_success() {
        return Ok(response);
    }
    let fault = response["fault_message"].as_str().map(Error::from);
    Err(fault.unwrap_or_else(|| Error::Failed(format!("its API returned {status}"))))
}
