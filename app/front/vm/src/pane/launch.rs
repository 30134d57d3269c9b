//! Creates a machine, after a thread has prepared any cloud image among its drives.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
    mpsc,
};

use qd_os::text::escape_line;
use qd_pane::{PaneEvent, Refused, view::refused};
use qd_ui::Role;
use qd_vm_host::{
    Command, QuickConfig, Source, VmSpec,
    disk_image::{self, DiskError, DiskEvent, DiskPreparer},
};

use super::{Context, VmView};

#[derive(Clone)]
pub(super) struct LaunchRequest {
    /// The machine, whose source is built from `config`.
    pub(super) spec: VmSpec,
    pub(super) config: QuickConfig,
    /// The name of the machine that it replaces.
    pub(super) replaced: Option<String>,
}

enum Update {
    Event(DiskEvent),
    Finished(Result<QuickConfig, DiskError>),
}

/// A running or failed preparation. Dropping it cancels the copy.
pub(super) struct Preparation {
    pub(super) request: LaunchRequest,
    updates: mpsc::Receiver<Update>,
    is_cancelled: Arc<AtomicBool>,
    progress: String,
    pub(super) error: Option<String>,
}

impl Drop for Preparation {
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::SeqCst);
    }
}

impl Preparation {
    pub(super) fn notice(&self) -> (String, Role) {
        match &self.error {
            Some(error) => (format!("{error}\nr tries again \u{b7} e edits"), Role::TextError),
            None => (escape_line(&self.progress), Role::TextInfo),
        }
    }
}

/// Returns whether a machine needs the thread, as it also does if a drive does not respond.
pub(super) fn needs_preparation(config: &QuickConfig) -> bool {
    let Some(first_drive) = config.drives.first() else {
        return false;
    };
    let config = config.clone();
    qd_os::blocking::run(first_drive, move || Ok(disk_image::needs_preparation(&config))).unwrap_or(true)
}

impl VmView {
    /// Returns the name of the machine whose image is being prepared.
    pub(super) fn preparing(&self) -> Option<&str> {
        let running = self.preparation.as_ref().filter(|it| it.error.is_none())?;
        Some(&running.request.spec.id)
    }

    pub(super) fn launch(&mut self, request: LaunchRequest) -> Result<(), Refused> {
        if let Some(id) = self.preparing() {
            return Err(Refused(format!("the disk of VM {id} is still being copied")));
        }
        if !needs_preparation(&request.config) {
            return self.create(request);
        }
        let (sender, updates) = mpsc::channel();
        let is_cancelled = Arc::new(AtomicBool::new(false));
        let (flag, wake, dir) = (
            Arc::clone(&is_cancelled),
            Arc::clone(&self.wake),
            self.state_dir.clone(),
        );
        let (id, mut config) = (request.spec.id.clone(), request.config.clone());
        let prepare = move || {
            let send = |update| {
                if sender.send(update).is_ok() {
                    wake();
                }
            };
            let result = DiskPreparer::new(&dir, &id, &flag, &|event| send(Update::Event(event))).prepare(&mut config);
            send(Update::Finished(result.map(|()| config)));
        };
        std::thread::Builder::new()
            .name("qd-vm-disk".to_owned())
            .spawn(prepare)
            .map_err(refused)?;
        let progress = format!("preparing the disk of {}", request.spec.id);
        self.preparation = Some(Preparation {
            request,
            updates,
            is_cancelled,
            progress,
            error: None,
        });
        self.returns_to_console = true;
        Ok(())
    }

    fn create(&mut self, request: LaunchRequest) -> Result<(), Refused> {
        let LaunchRequest {
            mut spec,
            config,
            replaced,
        } = request;
        let id = spec.id.clone();
        (spec.source, spec.start) = (Source::Config(Box::new(config.config()?)), true);
        self.send(match replaced.clone().filter(|old| self.consoles.contains_key(old)) {
            Some(old) => Command::Replace(old, Box::new(spec)),
            None => Command::Create(Box::new(spec)),
        })?;
        self.configs.retain(|name, _| Some(name) != replaced.as_ref());
        self.configs.insert(id, config);
        self.preparation = None;
        Ok(())
    }

    pub(super) fn poll_preparation(&mut self, cx: &mut Context) {
        let Some(mut preparation) = self.preparation.take() else {
            return;
        };
        let mut notify = |text: &str| {
            cx.emit(PaneEvent::Notify {
                title: String::new(),
                body: escape_line(text),
            })
        };
        while let Ok(update) = preparation.updates.try_recv() {
            match update {
                Update::Event(DiskEvent::Progress(text)) => preparation.progress = text,
                Update::Event(DiskEvent::Note(text)) => notify(&text),
                Update::Finished(result) => {
                    let request = preparation.request.clone();
                    match result
                        .map_err(refused)
                        .and_then(|config| self.create(LaunchRequest { config, ..request }))
                    {
                        Ok(()) => return,
                        Err(error) if self.consoles.is_empty() => preparation.error = Some(escape_line(&error.0)),
                        Err(error) => return cx.error(escape_line(&error.0)),
                    }
                }
            }
        }
        self.preparation = Some(preparation);
    }
}
