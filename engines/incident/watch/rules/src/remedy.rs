//! The step that repairs a logged error, as far as the error alone shows it.
//!
//! A step is a clause in the imperative. No part of a log's text goes into a command.

use qd_catalog::{Catalog, Meaning, SETTING_PLACEHOLDER};
use qd_diagnosis::{Entity, EntityKind, Text, text};
use qd_host_model::evidence::{ErrorClass, ErrorMessage};
use qd_os::text::shell_quote;

use crate::quotes::{LONG_QUOTE, quote};

/// Returns the catalogue's meaning of an error in the log of a service.
#[must_use]
pub fn meaning_of_error(entity: &Entity, error: &ErrorMessage) -> Meaning {
    let catalog = Catalog::current();
    catalog.classify(catalog.by_name(&entity.name), None, &error.text)
}

/// Returns the catalogue's step for a message. `setting` names its setting, and where that is.
#[must_use]
pub fn catalog_step(meaning: &Meaning, setting: Text) -> Option<Text> {
    let Some(step) = meaning.next_step else {
        return meaning.setting.map(|_| text!("check {}", setting));
    };
    Some(match step.split_once(SETTING_PLACEHOLDER) {
        Some((before, after)) => text!("{}{}{}", before, setting, after),
        None => step.to_owned().into(),
    })
}

/// Names a setting whose file is unknown.
#[must_use]
pub fn unlocated_setting(name: &str, owner: Option<&str>) -> Text {
    match owner {
        Some(owner) => text!("{} in the configuration of {}", name, owner),
        None => text!("{} in the configuration of {subject}", name),
    }
}

/// Returns the catalogue's step for a message, without the place of its setting.
pub(crate) fn unlocated_step(meaning: &Meaning) -> Option<Text> {
    let name = meaning.setting.and_then(|names| names.split(' ').next());
    catalog_step(
        meaning,
        unlocated_setting(name.unwrap_or_default(), meaning.setting_owner),
    )
}

/// Returns the step for an error that the catalogue has none for: the application's line, or that of its class.
#[must_use]
pub fn general_step(error: &ErrorMessage) -> Option<Text> {
    let step = class_step(error.class);
    let Some(frame) = &error.frame else { return step };
    let place = text!("{}, line {}", quote(&frame.file, LONG_QUOTE), frame.line);
    Some(match step {
        Some(step) => text!("{}. The error is raised in {}", step, place),
        None => text!("check the application's code in {}", place),
    })
}

fn class_step(class: ErrorClass) -> Option<Text> {
    Some(match class {
        ErrorClass::AddressInUse => text!("stop the process that `ss -ltnp` shows at that port, or use another port"),
        ErrorClass::AddressUnavailable => text!("use an address that `ip address` lists"),
        ErrorClass::NoSpace => text!("free space on the file system that `df -h` or `df -i` shows as full"),
        ErrorClass::ReadOnly => {
            text!("find the read-only mount with `findmnt -O ro`, and why with `qd kernel reports`")
        }
        ErrorClass::Descriptors => text!("raise the limit on the open files of {subject}, unless it leaks them"),
        ErrorClass::Tasks => text!("raise the limit on the tasks of {subject}, unless it leaks threads"),
        ErrorClass::Lookup => text!("correct that name, or the name servers in /etc/resolv.conf"),
        ErrorClass::Certificate => text!("renew that certificate, or give {subject} the CA that signed it"),
        ErrorClass::Refused | ErrorClass::Unreachable => {
            text!("start the server that {subject} calls, or correct its address")
        }
        ErrorClass::Authentication => text!("make the client's user and password agree with those on the server"),
        ErrorClass::Memory => text!("find what takes the memory with `qd host ps --sort memory`, or raise the limit"),
        ErrorClass::Storage => text!("check the device with `qd kernel reports`, and copy the data before any repair"),
        ErrorClass::Locked => text!("find the holder of the lock, and let it finish or stop it"),
        _ => return None,
    })
}

/// Returns the command with which a service's manager starts it anew.
#[must_use]
pub fn restart_command(entity: &Entity) -> Option<String> {
    let name = shell_quote(&entity.name);
    match entity.kind {
        EntityKind::Unit => Some(format!("systemctl restart {name}")),
        EntityKind::Container => Some(format!("qd container restart {name}")),
        _ => None,
    }
}

/// Returns the advice for a service that has ended with this error.
pub(crate) fn after_exit(entity: &Entity, error: &ErrorMessage) -> Text {
    let step = unlocated_step(&meaning_of_error(entity, error)).or_else(|| general_step(error));
    let step = step.unwrap_or_else(|| text!("correct what that error names"));
    match restart_command(entity) {
        Some(command) => text!("Next: {}. Then run `{}`.", step, command),
        None => text!("Next: {}. Then start {subject}.", step),
    }
}
