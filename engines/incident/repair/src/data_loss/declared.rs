//! Judges a program that qd cannot ask, by the catalogue's `volatile` and the program's settings.

use qd_catalog::VolatileData;
use qd_services::settings::setting_lines;

use super::{Amount, Cause, DataReport, Loss};
use crate::ManagedService;

/// Returns whether the last line that sets a setting gives it this value. `setting` is such a line: `save ""`.
fn is_set(lines: &[&str], setting: &str) -> bool {
    let words = |line: &str| {
        let words = line
            .split_whitespace()
            .map(|word| word.trim_matches(['"', '\'']).to_lowercase());
        Vec::from_iter(words.filter(|word| !word.is_empty()))
    };
    let wanted = words(setting);
    let mut all = lines.iter().map(|line| words(line));
    all.rfind(|own| own.first() == wanted.first())
        .is_some_and(|own| own == wanted)
}

/// Judges the texts of a configuration, and the command line that overrides them.
fn judge_settings(data: &VolatileData, files: &[&str], command: &str) -> DataReport {
    let lines = files.iter().flat_map(|text| setting_lines(text));
    let lines = Vec::from_iter(lines.chain(command.split(" --").skip(1)));
    let is_stored = data.unless.as_ref().is_some_and(|setting| is_set(&lines, setting));
    let cause = match &data.when {
        _ if is_stored => None,
        None => Some(Cause::InMemory),
        Some(setting) => is_set(&lines, setting).then(|| Cause::NotStored(setting.clone())),
    };
    let is_unknown = cause.is_none() && !is_stored && files.is_empty();
    DataReport {
        unknown: is_unknown.then(|| "its configuration was not found".to_owned()),
        loss: cause.map(|cause| Loss {
            amount: Amount::Described(data.description.clone()),
            cause,
            remedy: None,
        }),
        dropped_settings: Vec::new(),
    }
}

pub(super) fn judge(service: &ManagedService, data: &VolatileData) -> DataReport {
    let settings = service.service.read_settings(&service.machine.sample);
    // A server that has replaced its arguments by a title may use any file, so only its manager's word counts.
    let declared = settings.launches.iter().find(|launch| !launch.unit_files.is_empty());
    let is_configuration = |path: &String| {
        declared.is_some_and(|launch| !launch.unit_files.contains(path) && !launch.environment_files.contains(path))
    };
    let files = settings.files.iter().filter(|file| is_configuration(&file.path));
    let files = Vec::from_iter(files.map(|file| file.text.as_str()));
    judge_settings(data, &files, declared.map_or("", |launch| &launch.command))
}

#[cfg(test)]
mod tests {
    use qd_catalog::Catalog;

    use super::*;

    #[test]
    fn the_last_setting_decides_and_no_file_is_unknown() {
        let data = Catalog::current().by_name("redis").unwrap().volatile.as_ref().unwrap();
        for (files, command, is_lost) in [
            (&["port 6379\n# save \"\""][..], "", false),
            (&["save 60 1\nsave ''"], "", true),
            (&["save \"\"\nsave 60 1"], "", false),
            (&["save \"\"\nappendonly yes"], "", false),
            (&["save 60 1"], "redis-server a.conf --save \"\" --port 1", true),
        ] {
            let report = judge_settings(data, files, command);
            assert_eq!((report.loss.is_some(), report.unknown), (is_lost, None), "{files:?}");
        }
        assert!(judge_settings(data, &[], "").unknown.is_some());
    }
}
