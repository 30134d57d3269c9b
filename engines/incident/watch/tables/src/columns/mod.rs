//! The columns of every table.

/// Defines a column: its label, JSON name, format and description, and its value for one kind of item.
macro_rules! column {
    ($label:literal, $key:literal, $format:ident, $doc:literal,
        |Socket($item:pat_param), $interval:pat_param| $value:expr) => {
        $crate::Column::new($label, $key, $crate::Format::$format, $doc, |item, $interval| {
            item.as_socket().map(|$item| $value).into()
        })
    };
    ($label:literal, $key:literal, $format:ident, $doc:literal,
        |$kind:ident($item:pat_param), $interval:pat_param| $value:expr) => {
        $crate::Column::new(
            $label,
            $key,
            $crate::Format::$format,
            $doc,
            |item, $interval| match item {
                $crate::Item::$kind($item) => $value.into(),
                _ => qd_core::Value::Null,
            },
        )
    };
}

mod groups;
mod machine;
mod network;
mod processes;
mod services;
mod storage;

pub(crate) use groups::{CGROUPS, UNITS};
pub(crate) use machine::{FINDINGS, SYSTEM};
pub(crate) use network::{INTERFACES, SOCKETS};
pub(crate) use processes::PROCESSES;
pub(crate) use services::SERVICES;
pub(crate) use storage::{DISKS, FILESYSTEMS};

/// Rounds an age down to whole seconds.
fn whole_seconds(duration: std::time::Duration) -> std::time::Duration {
    std::time::Duration::from_secs(duration.as_secs())
}
