//! `qd subscribe` and `qd pipe`: the two ends by which programs take part in a session.

use std::io::{BufRead, Write};

use qd_proto::{ClientMsg, Purpose, ServerMsg, Subscribe};
use qd_server::SocketError;

use crate::{
    Failure,
    cli::{Cli, PipeArgs, SubscribeArgs},
    connect, print,
};

/// `qd subscribe`: what happens, a line of JSON each. Goes on when the session's server is started again.
pub(crate) fn subscribe(cli: &Cli, a: &SubscribeArgs) -> Result<(), Failure> {
    if a.list {
        for (name, fields) in qd_config::EVENTS {
            print(&format!("{name:<16} {fields}\n"));
        }
        return Ok(());
    }
    for event in &a.events {
        if !qd_config::EVENTS.iter().any(|(name, _)| name == event) {
            return Err(Failure::usage(format!(
                "there is no event {event}: qd subscribe --list names them"
            )));
        }
    }
    let dir = connect::sockets()?;
    let name = connect::session_of(cli, &dir)?;
    let mut before = false;
    loop {
        let mut stream = match dir.connect(&name) {
            Err(SocketError::Missing(_)) if before => return Ok(()),
            other => other.map_err(|e| Failure::of(&e))?,
        };
        let wants = Subscribe {
            events: a.events.clone(),
            panes: a.pane_id.clone(),
        };
        let asked = qd_server::greet(&mut stream)
            .and_then(|()| qd_proto::write_msg(&mut stream, &ClientMsg::Open(Purpose::Subscribe(wants))));
        match asked {
            // The next server died before it greeted. Any other error (another protocol) would recur forever.
            Err(qd_proto::ProtoError::Io(_)) if before => {}
            other => other.map_err(|e| Failure::of(&e))?,
        }
        before = true;
        while let Ok(Some(msg)) = qd_proto::read_msg::<ServerMsg>(&mut stream) {
            match msg {
                ServerMsg::Event(line) => {
                    let mut out = std::io::stdout().lock();
                    // A reader that went away ends this.
                    if writeln!(out, "{}", qd_os::text::escape_json_controls(&line))
                        .and_then(|()| out.flush())
                        .is_err()
                    {
                        return Ok(());
                    }
                }
                ServerMsg::Refused { reason } => return Err(Failure::failed(reason)),
                _ => {}
            }
        }
    }
}

/// `qd pipe`: a text, or each line of standard input, for those who listen.
pub(crate) fn pipe(cli: &Cli, a: PipeArgs) -> Result<(), Failure> {
    let dir = connect::sockets()?;
    let name = connect::session_of(cli, &dir)?;
    let mut stream = dir.connect(&name).map_err(|e| Failure::of(&e))?;
    let from_pane = std::env::var("QD_PANE_ID").ok().and_then(|s| s.parse().ok());
    let open = Purpose::Pipe {
        name: a.name,
        from_pane,
    };
    qd_server::greet(&mut stream).map_err(|e| Failure::of(&e))?;
    let mut tell = |msg: &ClientMsg| qd_proto::write_msg(&mut stream, msg).map_err(|e| Failure::of(&e));
    tell(&ClientMsg::Open(open))?;
    match a.payload {
        Some(text) => tell(&ClientMsg::Pipe(text))?,
        None => {
            for line in std::io::stdin().lock().lines() {
                let line = line.map_err(|e| Failure::failed(format!("standard input: {e}")))?;
                tell(&ClientMsg::Pipe(line))?;
            }
        }
    }
    tell(&ClientMsg::Detach)?;
    match qd_proto::read_msg(&mut stream).map_err(|e| Failure::of(&e))? {
        Some(ServerMsg::Action(r)) if r.status == 0 => Ok(()),
        Some(ServerMsg::Action(r)) => Err(Failure::failed(r.error)),
        _ => Err(Failure::failed(format!("the session {name} went away"))),
    }
}
