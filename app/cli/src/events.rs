//! `qd subscribe` and `qd pipe`: receive and send session events.

use qd_command::{
    Cli, Failure, ResultExt, action,
    filter::JsonFields,
    output::{self, print},
    rows::StreamFilter,
    session,
};
use qd_proto::{ClientMsg, Purpose, ServerMsg, Subscribe};
use qd_sockets::SocketError;
use serde_json::{Value, json};

use crate::cli::{PipeArgs, SubscribeArgs};

fn list_events(args: &SubscribeArgs) -> Result<(), Failure> {
    let all = qd_config::EVENTS
        .iter()
        .map(|(name, fields)| json!({"event": name, "fields": fields}));
    let events = args.filter.select_json(&Value::from_iter(all))?;
    if args.json {
        output::print_json(&Value::from(events));
        return Ok(());
    }
    for event in &events {
        let [name, fields] = ["event", "fields"].map(|key| output::cell(&event[key]));
        print(&output::labelled(&name, 15, &fields));
    }
    Ok(())
}

/// Runs `qd subscribe`. Reconnects when the session's server restarts.
pub(crate) fn subscribe(cli: &Cli, a: &SubscribeArgs) -> Result<(), Failure> {
    if a.list {
        return list_events(a);
    }
    for event in &a.events {
        if !qd_config::EVENTS.iter().any(|(name, _)| name == event) {
            return Err(Failure::usage(format!(
                "unknown event {event}; qd subscribe --list prints the event types"
            )));
        }
    }
    let mut filter = StreamFilter::new(&a.filter, &qd_core::Schema::empty().open())?;
    let dir = session::sockets();
    let name = session::session_of(cli, &dir)?;
    let mut has_connected = false;
    loop {
        let mut stream = match dir.connect(&name) {
            Err(SocketError::Missing(_)) if has_connected => return Ok(()),
            other => other?,
        };
        let wants = Subscribe {
            events: a.events.clone(),
            panes: a.pane_id.clone(),
        };
        let sent = qd_sockets::greet(&mut stream)
            .and_then(|()| qd_proto::write_msg(&mut stream, &ClientMsg::Open(Purpose::Subscribe(wants))));
        match sent {
            // The next server died before it greeted. Any other error (another protocol) would recur forever.
            Err(qd_proto::ProtoError::Io(_)) if has_connected => {}
            other => other?,
        }
        has_connected = true;
        while let Ok(Some(msg)) = qd_proto::read_msg::<ServerMsg>(&mut stream) {
            match msg {
                ServerMsg::Event(line) => {
                    let event: Value = serde_json::from_str(&line).unwrap_or_default();
                    let is_closed = filter.accepts(&JsonFields(&event)) && output::write_json(&line).is_err();
                    if is_closed || filter.is_done() {
                        return Ok(());
                    }
                }
                ServerMsg::Refused { reason } => return Err(Failure::failed(reason)),
                _ => {}
            }
        }
    }
}

/// Sends each message to one plugin, through the action `message-plugin`.
fn pipe_to_plugin(cli: &Cli, a: PipeArgs) -> Result<(), Failure> {
    let flags = [
        ("name", Some(a.name)),
        ("plugin", a.plugin),
        ("args", a.args),
        ("configuration", a.plugin_configuration),
    ];
    let mut words = vec!["message-plugin".to_owned()];
    words.extend(action::flags(flags));
    let send = |payload| action::run(cli, [words.clone(), vec!["--".to_owned(), payload]].concat());
    for_each_message(a.payload, send)
}

/// Calls `send` with the payload, or else with each line of standard input.
fn for_each_message(
    payload: Option<String>,
    mut send: impl FnMut(String) -> Result<(), Failure>,
) -> Result<(), Failure> {
    match payload {
        Some(payload) => send(payload),
        None => std::io::stdin()
            .lines()
            .try_for_each(|line| send(line.context("cannot read standard input")?)),
    }
}

pub(crate) fn pipe(cli: &Cli, a: PipeArgs) -> Result<(), Failure> {
    if a.plugin.is_some() {
        return pipe_to_plugin(cli, a);
    }
    let dir = session::sockets();
    let name = session::session_of(cli, &dir)?;
    let mut stream = dir.connect(&name)?;
    let from_pane = session::current_pane(&name);
    let open = Purpose::Pipe {
        name: a.name,
        from_pane,
    };
    qd_sockets::greet(&mut stream)?;
    let mut send = |msg: &ClientMsg| qd_proto::write_msg(&mut stream, msg);
    send(&ClientMsg::Open(open))?;
    for_each_message(a.payload, |text| Ok(send(&ClientMsg::Pipe(text))?))?;
    send(&ClientMsg::Detach)?;
    match qd_proto::read_msg(&mut stream)? {
        Some(ServerMsg::Action(r)) if r.status == 0 => {
            print(&r.output);
            Ok(())
        }
        Some(ServerMsg::Action(r)) => Err(Failure::failed(r.error)),
        _ => Err(Failure::failed(format!("session {name} closed the connection"))),
    }
}
