//! Requests to the running machine: a process's details and signals. They run on threads, since reading
//! /proc can block while a mount hangs.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_host_discovery::{self as discovery, FileKind, ProcessDetails};
use qd_host_model::{Process, ProcessId};
use qd_kit::{Choice, Confirm, InputError, Prompt};
use qd_os::blocking::BlockingCall;
use qd_pane::{Refused, view::refused};
use qd_watch_tables::Scope;

use super::{
    Context, HostView, NETWORK,
    actions::Action,
    links::{process_label, process_of},
    selected_item,
};

/// The limit on unfinished calls, including those that timed out.
const MAX_CALLS: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Open details are read again after this time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
pub(super) struct Signal {
    /// The name without `SIG`.
    name: &'static str,
    number: discovery::Signal,
    effect: &'static str,
}

const fn signal(name: &'static str, number: discovery::Signal, effect: &'static str) -> Signal {
    Signal { name, number, effect }
}

pub(super) const TERMINATE: Signal = signal("TERM", discovery::Signal::TERM, "request an orderly exit");
const SIGNALS: [Signal; 9] = [
    TERMINATE,
    signal("KILL", discovery::Signal::KILL, "end it at once"),
    signal("HUP", discovery::Signal::HUP, "many daemons reload"),
    signal("INT", discovery::Signal::INT, "as Ctrl-c does"),
    signal("QUIT", discovery::Signal::QUIT, "exit with a core or stack dump"),
    signal("STOP", discovery::Signal::STOP, "pause it"),
    signal("CONT", discovery::Signal::CONT, "resume it"),
    signal("USR1", discovery::Signal::USR1, "defined by the program"),
    signal("USR2", discovery::Signal::USR2, "defined by the program"),
];

#[derive(Clone)]
enum Response {
    Details(Arc<ProcessDetails>),
    Signalled(Signal),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Details,
    Signal,
}

struct Call {
    call: BlockingCall<Result<Response, Refused>>,
    purpose: Purpose,
    process: Arc<Process>,
    /// When it times out. After that its result is discarded.
    deadline: Option<Instant>,
}

struct Inspection {
    id: ProcessId,
    result: Result<Arc<ProcessDetails>, Refused>,
    received: Instant,
}

/// The unfinished calls, and the details of the process that was last inspected.
#[derive(Default)]
pub(super) struct Requests {
    calls: Vec<Call>,
    inspection: Option<Inspection>,
}

impl Requests {
    pub(super) fn details(&self, id: ProcessId) -> Option<&Result<Arc<ProcessDetails>, Refused>> {
        let inspection = self.inspection.as_ref().filter(|inspection| inspection.id == id)?;
        Some(&inspection.result)
    }

    fn is_pending(&self, purpose: Purpose, id: ProcessId) -> bool {
        self.calls
            .iter()
            .any(|call| call.purpose == purpose && call.process.id == id)
    }
}

pub(super) fn choose_signal(process: Arc<Process>, cx: &mut Context) {
    let names = SIGNALS.map(|signal| signal.name).join(", ");
    let prompt = Prompt::new("signal: ", "", format!("for {}: {names}", process_label(&process)));
    cx.prompt(prompt, Action::ChooseSignal(process));
}

pub(super) fn complete_signal(text: &str) -> Vec<Choice> {
    let choice = |signal: &Signal| Choice {
        start: 0,
        text: signal.name.to_owned(),
        label: format!("{:<5} {}", signal.name, signal.effect),
    };
    let prefix = text.trim().to_uppercase();
    let matching = SIGNALS.iter().filter(|signal| signal.name.starts_with(&prefix));
    matching.map(choice).collect()
}

impl HostView {
    fn start_call(
        &mut self,
        purpose: Purpose,
        process: Arc<Process>,
        run: impl FnOnce(ProcessId) -> Result<Response, discovery::Error> + Send + 'static,
    ) -> Result<(), Refused> {
        if let Some(reason) = self.live_blocker() {
            return Err(Refused(format!("unavailable: {reason}")));
        }
        if self.requests.calls.len() >= MAX_CALLS || self.requests.is_pending(purpose, process.id) {
            return Err("an earlier request has not returned yet".into());
        }
        let (id, wake) = (process.id, Arc::clone(&self.wake));
        let call = BlockingCall::start(move || run(id).map_err(refused), move |_| wake());
        self.requests.calls.push(Call {
            call: call.map_err(crate::process_logs::thread_error)?,
            purpose,
            process,
            deadline: Some(Instant::now() + TIMEOUT),
        });
        Ok(())
    }

    /// Reads a process's details, unless that is under way or the pane is not live.
    pub(super) fn request_details(&mut self, process: &Arc<Process>) {
        if self.live_blocker().is_some() || self.requests.is_pending(Purpose::Details, process.id) {
            return;
        }
        let inspect = |id| Ok(Response::Details(Arc::new(discovery::inspect(id)?)));
        if let Err(error) = self.start_call(Purpose::Details, Arc::clone(process), inspect) {
            self.store_details(process.id, Err(error));
        }
    }

    pub(super) fn send_signal(&mut self, process: Arc<Process>, signal: Signal) -> Result<(), Refused> {
        let send = move |id| discovery::signal(id, signal.number).map(|()| Response::Signalled(signal));
        self.start_call(Purpose::Signal, process, send)
    }

    /// Asks for confirmation. For init and this session's server, the user must type the name.
    pub(super) fn confirm_signal(&self, process: Arc<Process>, signal: Signal, cx: &mut Context) {
        let question = format!("Send SIG{} to {}?", signal.name, process_label(&process));
        let confirm = match process.id.pid {
            1 => Confirm::new(format!("{question} It is the init process.")).by_name("init"),
            pid if pid == std::process::id() => Confirm::new(format!("{question} It runs this session.")).by_name("qd"),
            _ => Confirm::new(question),
        };
        cx.confirm(confirm, Action::SendSignal(process, signal));
    }

    pub(super) fn submit_signal(&self, action: &Action, text: &str, cx: &mut Context) -> Result<(), InputError> {
        let Action::ChooseSignal(process) = action else {
            return Ok(());
        };
        let name = text.trim().trim_start_matches('-').to_uppercase();
        let is_named = |signal: &Signal| {
            signal.name == name.strip_prefix("SIG").unwrap_or(&name) || name.parse() == Ok(signal.number.as_raw())
        };
        let expected = || SIGNALS.map(|signal| signal.name).join(", ");
        let signal = SIGNALS.into_iter().find(is_named);
        let signal = signal.ok_or_else(|| format!("invalid signal: expected {}", expected()))?;
        self.confirm_signal(Arc::clone(process), signal, cx);
        Ok(())
    }

    /// Keeps the open details of a running process up to date, and collects the responses.
    pub(super) fn poll_requests(&mut self, cx: &mut Context) {
        self.finish_calls(cx);
        let selected = selected_item(cx).filter(|_| cx.is_detail_open());
        let process = selected.and_then(|item| process_of(item, self.state()?)).cloned();
        if let Some(process) = process.filter(|process| self.is_running(process)) {
            let is_fresh = |last: &Inspection| last.id == process.id && last.received.elapsed() < REFRESH_INTERVAL;
            if !self.requests.inspection.as_ref().is_some_and(is_fresh) {
                self.request_details(&process);
            }
        }
        if let Some(deadline) = self.requests.calls.iter().filter_map(|call| call.deadline).min() {
            cx.redraw_in(deadline.saturating_duration_since(Instant::now()));
        }
    }

    /// Handles the calls that have returned or timed out.
    pub(super) fn finish_calls(&mut self, cx: &mut Context) {
        let mut finished = Vec::new();
        self.requests.calls.retain_mut(|call| {
            let result = call.call.try_take();
            let is_running = result.is_none();
            let is_over = |deadline: &mut Instant| !is_running || *deadline <= Instant::now();
            if call.deadline.take_if(is_over).is_some() {
                let timeout = || Err(Refused(format!("reading /proc/{} timed out", call.process.id.pid)));
                finished.push((call.purpose, Arc::clone(&call.process), result.unwrap_or_else(timeout)));
            }
            is_running
        });
        for (purpose, process, result) in finished {
            let label = process_label(&process);
            match result {
                Ok(Response::Details(details)) => self.store_details(process.id, Ok(details)),
                Ok(Response::Signalled(signal)) => cx.info(format!("sent SIG{} to {label}", signal.name)),
                Err(error) if purpose == Purpose::Details => self.store_details(process.id, Err(error)),
                Err(error) => cx.error(error),
            }
        }
    }

    fn store_details(&mut self, id: ProcessId, result: Result<Arc<ProcessDetails>, Refused>) {
        // A sample names only one owner of a socket, such as the master of a server's workers.
        let list = &mut self.lists[NETWORK];
        if let (Some(Scope::Sockets(shown, inodes)), Ok(details)) = (&mut list.query.scope, &result)
            && *shown == id
        {
            let sockets = details
                .files
                .iter()
                .flatten()
                .filter(|file| file.kind == FileKind::Socket);
            *inodes = sockets.filter_map(|file| file.inode).collect();
            inodes.sort_unstable();
            list.invalidate();
        }
        let received = Instant::now();
        self.requests.inspection = Some(Inspection { id, result, received });
        self.version += 1;
    }
}
