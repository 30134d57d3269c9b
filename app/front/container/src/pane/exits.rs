//! The last exit code of containers that run again, which their daemon no longer reports.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_container::{Client, Container, Snapshot};
use qd_core::{Handle, Overflow, Receiver, Record, Timestamp, Value};
use qd_pane::view::age_text;

use super::task::{Spawner, Task};

const MAX_QUEUED_RECORDS: usize = 1024;
/// The wait before a request, so that a selection that moves on causes none.
const LOOKUP_DELAY: Duration = Duration::from_millis(150);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
struct Exit {
    code: i64,
    /// The time of the exit, or of its event.
    time: Timestamp,
}

/// A search of the daemon's past events.
struct Lookup {
    container: Arc<Container>,
    started_at: Instant,
    task: Task<i64>,
}

/// The exits from the engine's records, and from the daemon's events before the pane was opened.
pub(super) struct ExitCache {
    records: Receiver<Record>,
    exits: HashMap<String, Exit>,
    lookup: Option<Lookup>,
}

impl ExitCache {
    pub(super) fn new(engine: &dyn Handle) -> Self {
        Self {
            records: engine.subscribe(MAX_QUEUED_RECORDS, Overflow::DropOldest),
            exits: HashMap::new(),
            lookup: None,
        }
    }

    /// Collects exits, and searches for that of the selected container. Returns whether one was added.
    pub(super) fn update(&mut self, snapshot: &Snapshot, selected: Option<&Arc<Container>>, spawner: &Spawner) -> bool {
        let mut is_changed = false;
        if let Some(lookup) = &mut self.lookup
            && let Some((code, time)) = lookup.task.try_take().zip(lookup.container.finished)
        {
            self.exits.insert(lookup.container.id.clone(), Exit { code, time });
            is_changed = true;
        }
        while let Some(record) = self.records.try_recv() {
            if let (Some(id), Some(&Value::Int(code))) = (record.get("container_id"), record.get("exit_code")) {
                let time = record.wall();
                self.exits.insert(id.to_string(), Exit { code, time });
                is_changed = true;
            }
        }
        if self.exits.len() > snapshot.rows.len() + MAX_QUEUED_RECORDS {
            let known = |id: &String| Some((id.clone(), *self.exits.get(id)?));
            self.exits = snapshot
                .rows
                .iter()
                .filter_map(|row| known(&row.container.id))
                .collect();
        }
        let unknown = selected.filter(|one| one.is_active() && one.finished.is_some() && self.last(one).is_none());
        let is_current = |lookup: &Lookup| {
            lookup.started_at.elapsed() < RETRY_INTERVAL
                && unknown.is_some_and(|one| one.id == lookup.container.id && one.finished == lookup.container.finished)
        };
        if !self.lookup.as_ref().is_some_and(is_current) {
            self.lookup = unknown.map(|container| Lookup::start(container, spawner));
        }
        is_changed
    }

    fn last(&self, container: &Container) -> Option<Exit> {
        let seen = self.exits.get(&container.id).copied();
        let seen = seen.filter(|exit| Some(exit.time) >= container.finished);
        Some(Exit {
            code: container.exit_code.or(seen.map(|exit| exit.code))?,
            time: container.finished.or(seen.map(|exit| exit.time))?,
        })
    }

    /// Describes a container's last exit: `code 137 (SIGKILL), 5m ago`. Returns `None` if it has never exited.
    pub(super) fn describe(&self, container: &Container) -> Option<String> {
        let exit = self.last(container);
        let age = age_text(
            qd_kit::now()
                .at
                .since(exit.map(|exit| exit.time).or(container.finished)?),
        );
        let Some(Exit { code, .. }) = exit else {
            return Some(format!("code unknown, {age} ago"));
        };
        let meaning = match code {
            137 if container.is_oom_killed => " (out of memory)",
            130 => " (SIGINT)",
            134 => " (SIGABRT)",
            137 => " (SIGKILL)",
            139 => " (SIGSEGV)",
            143 => " (SIGTERM)",
            _ => "",
        };
        Some(format!("code {code}{meaning}, {age} ago"))
    }
}

impl Lookup {
    fn start(container: &Arc<Container>, spawner: &Spawner) -> Self {
        let own = Arc::clone(container);
        let task = spawner.spawn(|output| async move {
            tokio::time::sleep(LOOKUP_DELAY).await;
            if let Ok(client) = Client::connect(&own.endpoint).await
                && let Ok(Some(code)) = client.last_exit_code(&own).await
            {
                output.send(code);
            }
        });
        Self {
            container: Arc::clone(container),
            started_at: Instant::now(),
            task,
        }
    }
}
