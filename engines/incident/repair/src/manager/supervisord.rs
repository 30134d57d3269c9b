//! Asks supervisord for its processes, and plans their restart.

use std::{fs, path::Path};

use qd_host_model::{Process, Sample};
use qd_services::settings::{Launch, Supervisor, supervised_programs, supervisord_file};

use super::supervised::{Instance, Listing, Supervised};
use crate::{
    command::{CommandLine, is_installed, is_trusted_file, own_uid},
    plan::{Plan, Verb},
};

const STATES: [&str; 8] = [
    "STOPPED", "STARTING", "RUNNING", "BACKOFF", "STOPPING", "EXITED", "FATAL", "UNKNOWN",
];
/// The statuses of `supervisorctl status` when all processes run, and when some do not.
const LISTED_STATUSES: [i32; 2] = [0, 3];

/// Returns the sections `[program:NAME]` of a main file and of its includes.
fn declared_programs(file: &str, sample: &Sample) -> Vec<Launch> {
    let launches = supervised_programs(sample).into_iter().map(|program| program.launch);
    launches
        .filter(|launch| launch.unit_files.first().is_some_and(|main| main == file))
        .collect()
}

/// Returns whether to ask a supervisord for a name. If that takes a password, its files must mention the name.
pub(super) fn is_worth_asking(process: &Process, name: &str, sample: &Sample) -> bool {
    let is_mentioned = |file: String| {
        let programs = declared_programs(&file, sample);
        let has_name = |path: &String| fs::read_to_string(path).is_ok_and(|text| text.contains(name));
        let mentions = |launch: &Launch| name.starts_with(&launch.name) || launch.unit_files.iter().any(has_name);
        programs.is_empty() || programs.iter().any(mentions)
    };
    let needs_password = own_uid() != 0 && process.info.uid != Some(own_uid());
    let is_qualified = name.contains(':');
    !needs_password || is_qualified || supervisord_file(process).is_some_and(is_mentioned)
}

/// Returns supervisorctl, which a virtual environment has only beside its supervisord.
fn client_program(process: &Process) -> Option<String> {
    let beside = |word: &String| Some(format!("{}/supervisorctl", word.strip_suffix("/supervisord")?));
    let mut paths = process.info.command.iter().flatten().filter_map(beside);
    let installed = is_installed("supervisorctl").then(|| "supervisorctl".to_owned());
    installed.or_else(|| paths.find(|path| Path::new(path).is_absolute() && is_trusted_file(path)))
}

/// Returns whether a section gives one of its processes this name.
fn has_process_name(program: &Launch, group: &str, name: &str) -> bool {
    let template = program.value("process_name").unwrap_or(&program.name);
    let template = template.replace("%(group_name)s", group);
    let Some((prefix, rest)) = template.split_once("%(process_num)") else {
        return template == name;
    };
    // The placeholder ends with its conversion, as in `%(process_num)02d`.
    let suffix = rest.split_once(['d', 's']).map_or("", |(_, suffix)| suffix);
    let number = name.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
    number.is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Parses a line of `supervisorctl status`, such as `shop:web_00  RUNNING  pid 812, uptime 0:10:02`.
fn parse_status(line: &str, programs: &[Launch]) -> Option<Instance> {
    let mut words = line.split_whitespace();
    let id = words.next()?;
    words.next().filter(|state| STATES.contains(state))?;
    let pid = words.next().filter(|word| *word == "pid").and_then(|_| words.next());
    let (group, name) = id.split_once(':').unwrap_or((id, id));
    let sections = programs.iter().filter(|program| has_process_name(program, group, name));
    let section = sections.max_by_key(|program| program.name == group);
    let stops_group = section.map(|program| program.value("stopasgroup").unwrap_or_default().to_lowercase());
    Some(Instance {
        id: id.to_owned(),
        program: section.map_or(name, |program| &program.name).to_owned(),
        aliases: vec![id.to_owned(), name.to_owned()],
        group: Some(group.to_owned()),
        pid: pid.and_then(|pid| pid.trim_end_matches(',').parse().ok()),
        stops_children: stops_group.is_none_or(|value| ["true", "yes", "on", "1"].contains(&value.as_str())),
        ..Instance::default()
    })
}

/// Returns the processes in a status, and the programs that have been added to the files since supervisord read those.
fn instances(status: &str, programs: &[Launch]) -> Vec<Instance> {
    let mut all = Vec::from_iter(status.lines().filter_map(|line| parse_status(line, programs)));
    for Launch { name, .. } in programs {
        let is_loaded = |instance: &Instance| instance.program == *name || instance.group.as_ref() == Some(name);
        if !all.iter().any(is_loaded) {
            all.push(Instance {
                id: format!("{name}:*"),
                program: name.clone(),
                group: Some(name.clone()),
                ..Instance::default()
            });
        }
    }
    all
}

pub(super) fn list(process: &Process, sample: &Sample) -> Result<Listing, String> {
    let file = supervisord_file(process).ok_or("the configuration of its supervisord is not found")?;
    // supervisorctl loads the plugins that its configuration names.
    if !is_trusted_file(&file) {
        return Err(
            "another user controls the configuration of its supervisord; run the command as that user".to_owned(),
        );
    }
    let program = client_program(process).ok_or("supervisorctl not found")?;
    let client = CommandLine::with_rights(process.info.uid != Some(own_uid()), &program, &["-c", &file]);
    let command = client.clone().with(&["status"]);
    let (code, status) = command.capture().map_err(|error| error.to_string())?;
    if !LISTED_STATUSES.contains(&code) {
        return Err(format!(
            "cannot ask supervisord for its programs: `{command}` exited with status {code}"
        ));
    }
    let mut instances = instances(&status, &declared_programs(&file, sample));
    // The status has the pid of a process only once that has run for `startsecs`.
    if status.contains(" STARTING ") {
        let pids = client.clone().with(&["pid", "all"]).query().unwrap_or_default();
        for (instance, pid) in instances.iter_mut().zip(pids.lines()) {
            instance.pid = pid.parse().ok().filter(|pid| *pid != 0);
        }
    }
    Ok(Listing {
        supervisor: Supervisor::Supervisord,
        client,
        instances,
    })
}

pub(super) fn restart_plan(program: &Supervised) -> Result<Plan, String> {
    // This compares the files with the running definitions, and applies nothing.
    let changes = program.listing.client.clone().with(&["reread"]).query();
    plan_with_changes(program, changes.as_deref())
}

/// Returns the plan for the output of `supervisorctl reread`, which is `None` if the files are invalid.
///
/// A restart uses the definition that supervisord has loaded. Only `update` loads another, and it restarts a whole group.
fn plan_with_changes(program: &Supervised, changes: Option<&str>) -> Result<Plan, String> {
    let client = |words: &[&str]| program.listing.client.clone().with(words);
    let ids = program.ids();
    if let Some(id) = ids.iter().find(|id| id.starts_with('-') || **id == "all") {
        return Err(format!("supervisorctl would not take `{id}` for a name"));
    }
    let group = program.targets.first().and_then(|target| target.group.as_deref());
    let group = group.unwrap_or_default();
    let all = format!("{group}:*");
    let is_changed = changes.is_some_and(|text| {
        let mut lines = text.lines().filter_map(|line| line.split_once(": "));
        lines.any(|(name, change)| name == group && ["changed", "available"].contains(&change))
    });
    let members = program
        .listing
        .instances
        .iter()
        .filter(|instance| instance.group.as_deref() == Some(group));
    // `update all` would concern every group.
    if is_changed && members.count() == ids.len() && group != "all" {
        let mut plan = Plan::new(Verb::Restart, client(&["update", group]));
        // Unlike `update`, this fails if a process does not start.
        plan.commands.push(client(&["restart", &all]));
        return Ok(plan);
    } else if ids == [all.as_str()] {
        return Err(format!("supervisord has not loaded it; see `{}`", client(&["reread"])));
    }
    let mut plan = Plan::new(Verb::Restart, client(&["restart"]).with(&ids));
    if is_changed {
        plan.warnings.push(format!(
            "The definition of the group {group} has changed, and this restart keeps the old one. To apply it to all its \
             processes, restart `{all}`."
        ));
    } else if changes.is_none() {
        plan.warnings.push(format!(
            "supervisord cannot read its files, so this restart keeps the old definition. See `{}`.",
            client(&["reread"])
        ));
    }
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATUS: &str = "\
shop:jobs                        FATAL     Exited too quickly (process log may have details)
shop:web_00                      RUNNING   pid 812, uptime 0:10:02
shop:web_01                      RUNNING   pid 813, uptime 0:10:02
mail                             STOPPED   Not started";

    fn plan(name: &str, changes: &str) -> Result<String, String> {
        let section = |(name, definition): (&str, &str)| {
            let mut launch = Launch::default();
            (launch.name, launch.definition) = (name.to_owned(), definition.to_owned());
            launch
        };
        let sections = [
            ("web", "process_name=web_%(process_num)02d"),
            ("jobs", ""),
            ("mail", ""),
            ("new", ""),
        ];
        let listing = Listing {
            supervisor: Supervisor::Supervisord,
            client: CommandLine::new("ctl", &[]),
            instances: instances(STATUS, &sections.map(section)),
        };
        let [program] = &listing.select(name)[..] else {
            panic!("{name} is not one program")
        };
        let commands = plan_with_changes(program, Some(changes))?.commands;
        Ok(Vec::from_iter(commands.iter().map(|command| command.to_string().replace('\'', ""))).join("; "))
    }

    #[test]
    fn a_name_selects_the_processes_as_supervisord_lists_them() {
        for (name, expected) in [
            ("web", "ctl restart shop:web_00 shop:web_01"),
            ("shop:web_01", "ctl restart shop:web_01"),
            ("jobs", "ctl restart shop:jobs"),
            ("shop:*", "ctl restart shop:jobs shop:web_00 shop:web_01"),
            ("mail", "ctl restart mail"),
        ] {
            assert_eq!(plan(name, "").unwrap(), expected);
        }
    }

    #[test]
    fn a_new_definition_is_loaded_only_if_that_restarts_no_other_program() {
        assert_eq!(plan("jobs", "shop: changed").unwrap(), "ctl restart shop:jobs");
        assert_eq!(
            plan("shop", "shop: changed").unwrap(),
            "ctl update shop; ctl restart shop:*"
        );
        assert_eq!(plan("mail", "mail: disappeared").unwrap(), "ctl restart mail");
        assert_eq!(
            plan("new", "new: available").unwrap(),
            "ctl update new; ctl restart new:*"
        );
        assert!(plan("new", "shop: changed").unwrap_err().contains("has not loaded it"));
    }
}
