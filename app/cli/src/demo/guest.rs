//! Connects the shop to its guest. The built-in guest has no network, so its serial console is served on a TCP port.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    os::unix::net::UnixStream,
    sync::mpsc::{self, Receiver},
};

use qd_command::{Failure, ResultExt};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

/// The variable with the address on which the guest's process listens.
pub(super) const ADDRESS_VARIABLE: &str = "QD_DEMO_GUEST_ADDRESS";

/// Replaces standard input and output, which `qd vm demo --headless` uses as the console, by the latest client.
pub(super) fn serve_console() -> Result<(), Failure> {
    let address = std::env::var(ADDRESS_VARIABLE).context(ADDRESS_VARIABLE)?;
    let listener = TcpListener::bind(&address).context(format_args!("cannot listen on {address}"))?;
    let (input, console) = UnixStream::pair()?;
    rustix::stdio::dup2_stdin(&console).context("cannot connect the console")?;
    rustix::stdio::dup2_stdout(&console).context("cannot connect the console")?;
    let output = input.try_clone()?;
    let (sender, clients) = mpsc::channel();
    std::thread::Builder::new().spawn(move || forward_output(output, &clients))?;
    std::thread::Builder::new().spawn(move || {
        for client in listener.incoming().flatten() {
            if client.try_clone().is_ok_and(|copy| sender.send(copy).is_ok()) {
                let _disconnected = io::copy(&mut &client, &mut &input);
                let _closed = client.shutdown(Shutdown::Both);
            }
        }
    })?;
    Ok(())
}

fn forward_output(mut console: UnixStream, clients: &Receiver<TcpStream>) {
    let mut client = None;
    let mut buffer = [0; 1024];
    while let Ok(length @ 1..) = console.read(&mut buffer) {
        client = clients.try_iter().last().or(client);
        if let Some(client) = &mut client {
            let _disconnected = client.write_all(&buffer[..length]);
        }
    }
}

/// The shop's connection to the guest.
pub(super) struct GuestConsole(BufReader<tokio::net::TcpStream>);

impl GuestConsole {
    pub(super) async fn connect(address: SocketAddr) -> io::Result<Self> {
        Ok(Self(BufReader::new(tokio::net::TcpStream::connect(address).await?)))
    }

    /// Makes the guest print a line, and waits until it has.
    pub(super) async fn print(&mut self, text: &str) -> io::Result<()> {
        self.0.write_all(format!("echo {text}\r").as_bytes()).await?;
        let mut line = Vec::new();
        while line.trim_ascii_end() != text.as_bytes() {
            line.clear();
            if self.0.read_until(b'\n', &mut line).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}
