//! The line that the kernel logs when a process dies of a fault.

use serde::Serialize;

/// The details of a user process's segmentation fault or trap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct UserFault {
    /// The address that was accessed.
    #[serde(serialize_with = "serialize_hex")]
    pub address: Option<u64>,
    /// The instruction pointer.
    #[serde(serialize_with = "serialize_hex")]
    pub ip: Option<u64>,
    /// The program or library that contains the instruction.
    pub object: Option<String>,
}

/// Writes an address as a string, since many JSON readers round large numbers.
#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
fn serialize_hex<S: serde::Serializer>(address: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    address.map(|address| format!("{address:#x}")).serialize(serializer)
}

/// A parsed fault line.
pub(super) struct FaultLine<'a> {
    pub(super) task: &'a str,
    pub(super) pid: u32,
    pub(super) cause: String,
    pub(super) fault: UserFault,
}

impl FaultLine<'_> {
    /// Parses x86's `NAME[PID]: segfault at …` and `traps: NAME[PID] …`, and arm64's `NAME[PID]: unhandled …`.
    pub(super) fn parse(text: &str) -> Option<FaultLine<'_>> {
        let markers = ["]: segfault at ", "] general protection", "] trap ", "]: unhandled "];
        let end = markers.into_iter().find_map(|marker| text.find(marker))?;
        let (task, pid) = text[..end].trim_start_matches("traps: ").rsplit_once('[')?;
        let rest = text[end..].trim_start_matches([']', ':', ' ']);
        let (description, mapping) = rest.split_once(" in ").unwrap_or((rest, ""));
        let hex_after = |key: &str| {
            let digits = description.split_once(key)?.1.trim_start().trim_start_matches("0x");
            u64::from_str_radix(digits.split([' ', ',']).next()?, 16).ok()
        };
        let fault = UserFault {
            // Old kernels print a zero address as `(null)`.
            address: hex_after(" at ").or(description.contains("(null) ip").then_some(0)),
            ip: hex_after(" ip:").or_else(|| hex_after(" ip ")),
            object: mapping.split_once('[').map(|(object, _)| object.to_owned()),
        };
        let event = if let (Some(address), Some(error)) = (fault.address, hex_after(" error ")) {
            let access = match error {
                _ if error & 0x10 != 0 => "execution",
                _ if error & 0x2 != 0 => "write",
                _ => "read",
            };
            // Bit 0 only tells whether the page was present, not whether it was mapped.
            format!("invalid {access} at {address:#x}")
        } else if let Some((event, _)) = description.split_once(" ip:") {
            event.to_owned()
        } else {
            let is_fault = description.contains("fault") || description.contains("exception");
            is_fault.then(|| description.to_owned())?
        };
        let object = fault
            .object
            .as_ref()
            .map(|name| format!(" in {name}"))
            .unwrap_or_default();
        Some(FaultLine {
            task,
            pid: pid.parse().ok()?,
            cause: format!("{task}: {event}{object}"),
            fault,
        })
    }
}
