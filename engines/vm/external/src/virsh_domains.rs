//! Lists libvirt's domains through virsh, in batches.

use std::time::Duration;

use crate::{Error, Guest, Snapshot, domain, virsh::Virsh};

const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// The line between the outputs of a batch. XML and libvirt's names cannot contain it.
const SEPARATOR: &str = "</>";
/// The domains of one batch, which is one argument of at most 128 KiB.
const MAX_BATCH_DOMAINS: usize = 200;

impl Virsh {
    /// Lists the domains through the read-only socket, which any user may use.
    pub(crate) fn domains(&self) -> Result<Vec<Guest>, Error> {
        let uuids = self.run(&["--readonly", "list", "--all", "--uuid"], LIST_TIMEOUT)?;
        let queries = ["dumpxml", "domstate --reason", "dominfo", "snapshot-list --name"];
        let commands = |uuid: &str| queries.map(|it| format!("{it} {uuid}; echo '{SEPARATOR}'")).join("; ");
        let mut guests = Vec::new();
        for batch in Vec::from_iter(uuids.split_whitespace().map(commands)).chunks(MAX_BATCH_DOMAINS) {
            let output = self.run(&["--readonly", &batch.join("; ")], LIST_TIMEOUT)?;
            let outputs = Vec::from_iter(output.split(SEPARATOR).map(str::trim));
            guests.extend(outputs.chunks(queries.len()).filter_map(parse_outputs));
        }
        Ok(guests)
    }
}

fn parse_outputs(outputs: &[&str]) -> Option<Guest> {
    let [xml, state, info, snapshots] = outputs else {
        return None;
    };
    let mut guest = domain::parse(xml)?;
    let (state, reason) = state.trim_end_matches(')').split_once(" (").unwrap_or((state, ""));
    domain::set_state(&mut guest, state, reason);
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    guest.autostart = field("Autostart:").map(|it| it == "enable");
    guest.persistent = field("Persistent:").map(|it| it == "yes");
    let snapshot = |name: &str| Snapshot {
        name: name.to_owned(),
        ..Snapshot::default()
    };
    guest.snapshots = Some(snapshots.lines().map(snapshot).collect());
    Some(guest)
}
