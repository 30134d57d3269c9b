//! Explains a lack of space on a file system that is not full: a small tmpfs, or a quota.

use std::path::Path;

use qd_catalog::{Catalog, Marker};
use qd_core::Bytes;
use qd_diagnosis::{Text, text};
use qd_host_model::evidence::ErrorMessage;

use super::FileView;
use crate::{
    inspection::{quote_path, shell_path},
    log_wording::is_from_client_of,
    scene::Service,
};

const SHARED_MEMORY: &str = "/dev/shm";
/// One query or upload can fill a tmpfs of this size, and frees it again when it fails.
const MAX_SMALL_SIZE: u64 = 1 << 30;
/// The C library's words for `EDQUOT`, and its name.
const QUOTA_PHRASES: [&str; 2] = ["disk quota exceeded", "edquot"];

/// Returns the limit that a service's error about space ran into, and the next step. `path` is the file in the error.
pub(crate) fn exceeded_limit(service: &Service, error: &ErrorMessage, path: Option<&str>) -> Option<(Text, Text)> {
    let program = service.main()?.info.name.as_str();
    // The server that sent the error lacks the space, and not its client.
    if is_from_client_of(None, &error.text) && !is_from_client_of(Some(program), &error.text) {
        return None;
    }
    let view = FileView::from_service(service)?;
    let mut markers = Catalog::current().markers(Marker::SharedMemory);
    let is_shared_memory = markers.any(|marker| error.text.contains(marker));
    let path = if is_shared_memory { SHARED_MEMORY } else { path? };
    let mount = view.mount_of(&view.resolve(path).real)?;
    let point = quote_path(&mount.point);
    if error.phrase.is_some_and(|phrase| QUOTA_PHRASES.contains(&phrase)) {
        let advice = text!(
            "Next: `repquota {}`, then free space or raise the quota.",
            shell_path(&mount.point)
        );
        return Some((text!("its quota on {} is used up", point), advice));
    }
    if mount.kind != "tmpfs" {
        return None;
    }
    let usage = rustix::fs::statvfs(view.outside(&mount.point)).ok()?;
    let size = usage.f_blocks.saturating_mul(usage.f_frsize);
    // The caller names what has filled a tmpfs that is still full.
    if usage.f_bavail < usage.f_blocks / 50 && !is_shared_memory || usage.f_files > 0 && usage.f_ffree == 0 {
        return None;
    }
    let advice = match (view.is_host(), mount.point == Path::new(SHARED_MEMORY)) {
        (false, true) => text!("Next: raise `shm_size` (or `--shm-size`) of {subject}, and recreate it."),
        (false, false) => text!(
            "Next: raise the size of the tmpfs {} of {subject}, and recreate it.",
            &point
        ),
        (true, _) => text!("Next: `mount -o remount,size=SIZE {}`.", shell_path(&mount.point)),
    };
    (1..=MAX_SMALL_SIZE)
        .contains(&size)
        .then(|| (text!("its {} is a tmpfs of only {}", point, Bytes(size)), advice))
}
