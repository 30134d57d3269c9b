//! The background thread: health checks, DNS refresh, the admin listener and span export.

use std::{sync::Arc, thread::JoinHandle};

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::{
    accept::listener::BoundSocket,
    manage::admin::{self, AdminSlot},
    observe::spans::Tracer,
    state::shared::Shared,
    upstream::{checks, names},
};

pub(crate) enum WorkerCommand {
    /// Serve an admin socket until it is closed.
    Admin(Arc<AdminSlot>, BoundSocket),
    /// Send the spans of a tracer until that is gone.
    Export(Arc<Tracer>),
    Stop(oneshot::Sender<()>),
}

#[derive(Debug)]
pub(crate) struct BackgroundWorker {
    commands: mpsc::UnboundedSender<WorkerCommand>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Drop for BackgroundWorker {
    fn drop(&mut self) {
        let (reply, _) = oneshot::channel();
        self.send(WorkerCommand::Stop(reply));
    }
}

impl BackgroundWorker {
    pub(crate) fn start(shared: Arc<Shared>) -> std::io::Result<BackgroundWorker> {
        let (commands, receiver) = mpsc::unbounded_channel();
        let thread = std::thread::Builder::new()
            .name("proxy-keeper".to_owned())
            .spawn(move || run(shared, receiver))?;
        Ok(BackgroundWorker {
            commands,
            thread: Mutex::new(Some(thread)),
        })
    }

    pub(crate) fn send(&self, command: WorkerCommand) {
        let _ = self.commands.send(command);
    }

    /// Stops and joins the thread.
    pub(crate) async fn stop(&self) {
        let (reply, done) = oneshot::channel();
        self.send(WorkerCommand::Stop(reply));
        let _ = done.await;
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            let _ = tokio::task::spawn_blocking(move || thread.join()).await;
        }
    }
}

fn run(shared: Arc<Shared>, mut commands: mpsc::UnboundedReceiver<WorkerCommand>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(2)
        .thread_keep_alive(std::time::Duration::from_secs(2))
        .build();
    let Ok(runtime) = runtime else {
        return;
    };
    let reply = runtime.block_on(async move {
        loop {
            let next = [checks::begin(&shared), names::refresh(&shared)]
                .into_iter()
                .flatten()
                .min();
            let rest = async {
                match next {
                    Some(next) => tokio::time::sleep(next).await,
                    // Nothing is checked and there are no names; a new plan may change that.
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                command = commands.recv() => match command {
                    Some(WorkerCommand::Admin(slot, bound)) => {
                        tokio::spawn(admin::serve(Arc::clone(&shared), slot, bound));
                    }
                    Some(WorkerCommand::Export(tracer)) => {
                        if let Some(work) = tracer.exporter() {
                            tokio::spawn(work);
                        }
                    }
                    Some(WorkerCommand::Stop(reply)) => return Some(reply),
                    None => return None,
                },
                () = shared.changed.notified() => {}
                () = rest => {}
            }
        }
    });
    runtime.shutdown_timeout(std::time::Duration::from_millis(100));
    if let Some(reply) = reply {
        let _ = reply.send(());
    }
}
