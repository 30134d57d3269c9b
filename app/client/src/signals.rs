//! Handles SIGWINCH, SIGCONT, SIGHUP and SIGTERM while attached. At other times they have their default behaviour.

use std::{
    io,
    os::unix::net::UnixStream,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use signal_hook::{
    SigId,
    consts::{SIGCONT, SIGHUP, SIGTERM, SIGWINCH},
    low_level,
};

/// Signal handlers, unregistered on drop.
pub(crate) struct Signals {
    pub(crate) pipe: UnixStream,
    pub(crate) size: Arc<AtomicBool>,
    pub(crate) cont: Arc<AtomicBool>,
    pub(crate) stop: Arc<AtomicBool>,
    ids: Vec<SigId>,
}

/// True while not attached, which gives SIGHUP and SIGTERM their default behaviour.
static IDLE: OnceLock<Arc<AtomicBool>> = OnceLock::new();

fn idle() -> io::Result<&'static Arc<AtomicBool>> {
    if let Some(i) = IDLE.get() {
        return Ok(i);
    }
    let flag = Arc::new(AtomicBool::new(true));
    for s in [SIGHUP, SIGTERM] {
        signal_hook::flag::register_conditional_default(s, flag.clone())?;
    }
    Ok(IDLE.get_or_init(|| flag))
}

impl Signals {
    pub(crate) fn catch() -> io::Result<Self> {
        let idle = idle()?;
        let (pipe, write) = UnixStream::pair()?;
        pipe.set_nonblocking(true)?;
        let flag = || Arc::new(AtomicBool::new(false));
        let mut s = Self {
            pipe,
            size: flag(),
            cont: flag(),
            stop: flag(),
            ids: Vec::new(),
        };
        for (signal, flag) in [
            (SIGWINCH, &s.size),
            (SIGCONT, &s.cont),
            (SIGHUP, &s.stop),
            (SIGTERM, &s.stop),
        ] {
            s.ids.push(signal_hook::flag::register(signal, flag.clone())?);
            s.ids.push(low_level::pipe::register(signal, write.try_clone()?)?);
        }
        idle.store(false, Ordering::SeqCst);
        Ok(s)
    }
}

impl Drop for Signals {
    fn drop(&mut self) {
        if let Some(idle) = IDLE.get() {
            idle.store(true, Ordering::SeqCst);
        }
        for id in self.ids.drain(..) {
            low_level::unregister(id);
        }
    }
}
