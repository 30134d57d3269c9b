//! Recognises containers by their cgroups and monitors.

use crate::ProcessInfo;

const ID_LENGTH: usize = 64;
const SHORT_ID_LENGTH: usize = 12;

fn is_id(text: &str) -> bool {
    text.len() == ID_LENGTH && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the first 12 digits of a container's ID, as Docker shows it.
#[must_use]
pub fn short_container_id(id: &str) -> &str {
    id.get(..SHORT_ID_LENGTH).unwrap_or(id)
}

/// Returns the ID of the innermost container in a cgroup's path, such as `/docker/ID` or `…/libpod-ID.scope/container`.
#[must_use]
pub fn container_id(cgroup: &str) -> Option<&str> {
    if cgroup.len() < ID_LENGTH {
        return None;
    }
    cgroup.rsplit('/').find_map(|part| {
        let part = part.strip_suffix(".scope").unwrap_or(part);
        let (runtime, id) = part.rsplit_once(['-', ':']).unwrap_or(("", part));
        // The monitor has a scope of its own.
        (is_id(id) && !runtime.ends_with("conmon")).then_some(id)
    })
}

impl ProcessInfo {
    /// Returns the ID of the container that the process runs in.
    #[must_use]
    pub fn container_id(&self) -> Option<&str> {
        self.cgroup
            .iter()
            .chain(&self.other_cgroups)
            .find_map(|path| container_id(path))
    }

    /// Returns the ID of the container that the process monitors, if it is conmon or Docker's shim.
    ///
    /// A shim of Kubernetes serves a whole pod, so its ID does not identify a container.
    #[must_use]
    pub fn monitored_container_id(&self) -> Option<&str> {
        let flag = match self.name.as_str() {
            "conmon" => "-c",
            "containerd-shim" if self.argument_after("-namespace") != Some("k8s.io") => "-id",
            _ => return None,
        };
        self.argument_after(flag).filter(|id| is_id(id))
    }

    /// Returns the word that follows `flag` in the command line.
    #[must_use]
    pub fn argument_after(&self, flag: &str) -> Option<&str> {
        let mut words = self.command.iter().flatten().skip_while(|word| *word != flag);
        words.nth(1).map(String::as_str)
    }
}
