//! A simulated machine for the tests of this folder.

use std::sync::Arc;

use qd_host_model::{Process, ProcessId, ProcessInfo, Protocol, Sample, Socket, SocketState};
use qd_services::{Service, ServiceFinder};

use super::servers::servers_with_services;
use crate::connection::LocalServer;

/// Added to each pid. It exceeds the kernel's highest, so that no real process is read.
pub(super) const BASE_PID: u32 = 5_000_000;
const UID: u32 = 500;

#[derive(Default)]
pub(super) struct Machine {
    pub(super) sample: Sample,
}

fn id(pid: u32) -> ProcessId {
    ProcessId {
        pid: BASE_PID + pid,
        start_ticks: 0,
    }
}

impl Machine {
    /// Adds a process. Add them in the order of their pids.
    pub(super) fn spawn(&mut self, pid: u32, parent: u32, command: &str) -> &mut Self {
        let command = Vec::from_iter(command.split(' ').map(str::to_owned));
        let info = ProcessInfo {
            name: command[0].clone(),
            command: Some(command),
            uid: Some(UID),
            ..ProcessInfo::default()
        };
        self.sample.processes.push(Arc::new(Process {
            id: id(pid),
            ppid: BASE_PID + parent,
            info: Arc::new(info),
            state: 'S',
            ..Process::default()
        }));
        self
    }

    pub(super) fn info(&mut self, pid: u32) -> &mut ProcessInfo {
        let mut processes = self.sample.processes.iter_mut();
        let process = processes.find(|process| process.id == id(pid)).unwrap();
        Arc::make_mut(&mut Arc::make_mut(process).info)
    }

    /// Adds a listener on a TCP address or a path.
    pub(super) fn listen(&mut self, pid: u32, address: &str) -> &mut Self {
        let local = address.parse().ok();
        self.add(Socket {
            protocol: if local.is_some() { Protocol::Tcp } else { Protocol::Unix },
            state: SocketState::Listen,
            local,
            path: local.is_none().then(|| address.to_owned()),
            owner: Some(id(pid)),
            ..Socket::default()
        })
    }

    /// Adds one end of a TCP connection.
    pub(super) fn connect(&mut self, pid: u32, local: &str, peer: &str) -> &mut Self {
        self.add(Socket {
            protocol: Protocol::Tcp,
            state: SocketState::Established,
            local: local.parse().ok(),
            peer: peer.parse().ok(),
            owner: Some(id(pid)),
            ..Socket::default()
        })
    }

    fn add(&mut self, mut socket: Socket) -> &mut Self {
        socket.uid = Some(UID);
        Arc::make_mut(&mut self.sample.sockets).push(socket);
        self
    }

    pub(super) fn hide_last_socket(&mut self) {
        Arc::make_mut(&mut self.sample.sockets).last_mut().unwrap().owner = None;
    }

    pub(super) fn servers(&self) -> Vec<(LocalServer, Service)> {
        servers_with_services(&ServiceFinder::new(&self.sample))
    }
}
