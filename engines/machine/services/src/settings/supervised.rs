//! Reads the programs of supervisord, pm2, runit, daemontools and users' systemd from their files. No supervisor is contacted.

use std::{collections::VecDeque, sync::Arc};

use qd_host_model::{Process, Sample};
use qd_inspect::{ProcessDir, files::join};

use super::{ConfigReader, Launch};

/// The files that supervisord tries without `-c`, in its order: first in its working directory, and then these.
const SUPERVISORD_FILES: [&str; 2] = ["/etc/supervisord.conf", "/etc/supervisor/supervisord.conf"];
const LOCAL_SUPERVISORD_FILES: [&str; 2] = ["supervisord.conf", "etc/supervisord.conf"];
/// Each program costs a search of the processes.
const MAX_PROGRAMS: usize = 128;
/// The variables by which supervisord and pm2 pass a program its name.
const NAME_VARIABLES: [&str; 3] = ["SUPERVISOR_GROUP_NAME", "SUPERVISOR_PROCESS_NAME", "name"];

/// A manager of services other than the system's systemd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Supervisor {
    /// supervisord.
    Supervisord,
    /// pm2.
    Pm2,
    /// runit.
    Runit,
    /// The systemd of one user.
    UserManager,
    /// daemontools.
    Daemontools,
}

/// A program that a supervisor is configured to run.
#[derive(Debug, Clone)]
pub struct SupervisedProgram {
    /// Its supervisor.
    pub supervisor: Supervisor,
    /// The way in which that starts it.
    pub launch: Launch,
    /// The supervisor's own log.
    pub event_log: Option<String>,
    /// The pid in the supervisor's pid file.
    pid: Option<u32>,
    /// The names of the other programs with the same command.
    twins: Vec<String>,
}

impl Supervisor {
    /// Returns the name of its process.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Supervisord => "supervisord",
            Self::Pm2 => "pm2",
            Self::Runit => "runsv",
            Self::Daemontools => "supervise",
            Self::UserManager => "systemd --user",
        }
    }

    /// Returns whether a process is a supervisor of this type.
    #[must_use]
    pub fn is_process(self, process: &Process) -> bool {
        match self {
            Self::Supervisord => {
                // A script comes after its interpreter and at most one option.
                let mut start = process.info.command.iter().flatten().take(3);
                process.info.name == "supervisord" || start.any(|word| word.ends_with("bin/supervisord"))
            }
            Self::Pm2 => process.info.name.starts_with("PM2"),
            Self::Runit | Self::Daemontools => process.info.name == self.as_str(),
            Self::UserManager => process.info.name == "systemd" && process.id.pid != 1,
        }
    }
}

impl SupervisedProgram {
    /// Returns the command with which a user can see its state.
    #[must_use]
    pub fn status_command(&self) -> String {
        let name = qd_os::text::shell_quote(&self.launch.name);
        match self.supervisor {
            Supervisor::Supervisord => format!("supervisorctl status {name}"),
            Supervisor::Pm2 => format!("pm2 describe {name}"),
            Supervisor::Runit => format!("sv status {name}"),
            Supervisor::Daemontools => {
                let script = self.launch.unit_files.first().map_or("", String::as_str);
                format!("svstat {}", qd_os::text::shell_quote(script.trim_end_matches("/run")))
            }
            Supervisor::UserManager => format!("systemctl --user status {name}"),
        }
    }

    /// Returns the supervisor's children that run it.
    #[must_use]
    pub fn processes<'a>(&self, sample: &'a Sample) -> Vec<&'a Arc<Process>> {
        let is_child = |process: &&Arc<Process>| {
            let parent = sample.process_by_pid(process.ppid);
            process.state != 'Z' && parent.is_some_and(|parent| self.supervisor.is_process(parent))
        };
        sample
            .processes
            .iter()
            .filter(is_child)
            .filter(|child| self.is_run_by(child))
            .collect()
    }

    /// Returns whether another program has the same command.
    pub(super) fn has_twin(&self) -> bool {
        !self.launch.command.is_empty() && !self.twins.is_empty()
    }

    fn is_run_by(&self, process: &Process) -> bool {
        let Launch { name, command, .. } = &self.launch;
        let unit = format!("/app.slice/{name}.service");
        let is_in_unit = process
            .info
            .cgroup
            .as_ref()
            .is_some_and(|cgroup| cgroup.ends_with(&unit));
        let arguments = process.info.command.as_ref();
        let has_command = !command.is_empty() && arguments.is_some_and(|own| own.join(" ").ends_with(command.as_str()));
        if self.pid == Some(process.id.pid) || is_in_unit || has_command && self.twins.is_empty() {
            return true;
        }
        if let Some(application) = process.info.application.as_deref()
            && (application == name || self.twins.iter().any(|twin| twin == application))
        {
            return application == name;
        }
        let environment = ProcessDir::new(process.id.pid).environment();
        let is_named = |name: &str| {
            let mut variables = NAME_VARIABLES.iter();
            variables.any(|variable| environment.contains(&format!("{variable}={name}")))
        };
        // Several programs may have one command, each in its own directory.
        is_named(name) || has_command && !self.twins.iter().any(|twin| is_named(twin))
    }
}

/// Returns the main configuration file of a running supervisord.
#[must_use]
pub fn supervisord_file(process: &Process) -> Option<String> {
    let directory = ProcessDir::new(process.id.pid).cwd().unwrap_or_else(|| "/".to_owned());
    let mut words = process.info.command.iter().flatten();
    let named = ["-c", "--configuration", "-nc"]
        .iter()
        .find_map(|flag| process.info.argument_after(flag))
        .or_else(|| {
            words.find_map(|word| {
                word.strip_prefix("--configuration=")
                    .or_else(|| word.strip_prefix("-c"))
            })
        });
    let usual = LOCAL_SUPERVISORD_FILES.iter().chain(&SUPERVISORD_FILES);
    let mut paths = usual.map(|path| join(&directory, path));
    let named = named.map(|path| join(&directory, path));
    named.or_else(|| paths.find(|path| qd_inspect::path(path).exists()))
}

/// Reads the programs of all supervisors outside containers.
#[must_use]
pub fn supervised_programs(sample: &Sample) -> Vec<SupervisedProgram> {
    let own_pid = std::process::id();
    let mut reader = ConfigReader::new(sample, own_pid, "/");
    let mut found = Vec::new();
    let own = sample.process_by_pid(own_pid);
    let container = own.and_then(|own| own.info.container_id());
    let local = || {
        sample
            .processes
            .iter()
            .filter(|process| process.info.container_id() == container)
    };
    let is_trusted = |process: &&Arc<Process>| [Some(0), own.and_then(|own| own.info.uid)].contains(&process.info.uid);
    let supervisors = local().filter(|process| Supervisor::Daemontools.is_process(process));
    for process in supervisors.filter(is_trusted).take(MAX_PROGRAMS) {
        // It works in the directory of its service.
        if let Some(directory) = ProcessDir::new(process.id.pid).cwd() {
            reader.read(&join(&directory, "run"), &mut |path, text| {
                found.extend(daemontools(path, text))
            });
        }
    }
    // The rest is found in files, which may describe programs outside the scope.
    if std::env::var_os("QD_HOST_SCOPE").is_some() {
        return found;
    }
    for process in local().filter(|process| Supervisor::Supervisord.is_process(process)) {
        if let Some(path) = supervisord_file(process) {
            found.extend(supervisord(&mut reader, &path, process.info.uid));
        }
    }
    found.extend(
        SUPERVISORD_FILES
            .iter()
            .flat_map(|path| supervisord(&mut reader, path, None)),
    );
    for pattern in ["/root/.pm2/dump.pm2", "/home/*/.pm2/dump.pm2"] {
        reader.read(pattern, &mut |path, text| found.extend(pm2(path, text)));
    }
    for pattern in ["/root/.pm2/pids/*.pid", "/home/*/.pm2/pids/*.pid"] {
        for program in reader.expand(pattern).iter().filter_map(|path| unsaved_pm2(path)) {
            if found.iter().all(|saved| {
                saved.launch.name != program.launch.name && saved.launch.definition != program.launch.definition
            }) {
                found.push(program);
            }
        }
    }
    let scanned = local().filter(|process| process.info.name == "runsvdir" && process.info.uid == Some(0));
    let scanned = scanned.filter_map(|process| {
        process
            .info
            .command
            .iter()
            .flatten()
            .skip(1)
            .find(|word| word.starts_with('/'))
    });
    // Debian's packages of sshd and others put their scripts there, also on a machine that systemd runs.
    let usual = (!qd_inspect::path("/run/systemd/system").exists()).then_some("/etc/service");
    for directory in scanned.map(String::as_str).chain(usual) {
        reader.read(&join(directory, "*/run"), &mut |path, text| {
            // daemontools scans /etc/service too.
            let is_other = |program: &SupervisedProgram| {
                let is_same = |known: &SupervisedProgram| {
                    known.supervisor == Supervisor::Daemontools && known.launch.name == program.launch.name
                };
                !found.iter().any(is_same)
            };
            let program = runit(path, text).filter(is_other);
            found.extend(program);
        });
    }
    for path in reader.expand("/home/*/.config/systemd/user/default.target.wants/*.service") {
        if let Some((directory, unit)) = path.split_once("/default.target.wants/") {
            let launch = Launch::from_unit_in(sample, unit, &[directory]);
            found.push(SupervisedProgram {
                supervisor: Supervisor::UserManager,
                launch,
                event_log: None,
                pid: None,
                twins: Vec::new(),
            });
        }
    }
    found.truncate(MAX_PROGRAMS);
    for program in &mut found {
        if let Some(path) = program.launch.value("PIDFile") {
            reader.read(path, &mut |_, text| program.pid = text.trim().parse().ok());
        }
    }
    add_twins(&mut found);
    found
}

fn add_twins(programs: &mut [SupervisedProgram]) {
    for index in 0..programs.len() {
        let own = &programs[index].launch;
        let launches = programs.iter().map(|other| &other.launch);
        let twins = launches.filter(|other| other.command == own.command && other.name != own.name);
        programs[index].twins = twins.map(|twin| twin.name.clone()).collect();
    }
}

fn supervisord(reader: &mut ConfigReader<'_>, main: &str, uid: Option<u32>) -> Vec<SupervisedProgram> {
    let (mut queue, mut sections) = (VecDeque::from([main.to_owned()]), Vec::new());
    while let Some(pattern) = queue.pop_front() {
        reader.read(&pattern, &mut |path, text| {
            let here = path.rsplit_once('/').map_or("", |(directory, _)| directory);
            let lines = text
                .lines()
                .flat_map(|line| ["\n", line.split(" ;").next().unwrap_or(line)]);
            let text = String::from_iter(lines).replace("%(here)s", here);
            for (title, body) in text.split("\n[").filter_map(|section| section.split_once(']')) {
                let name = title.trim_start_matches("program:");
                let section = Launch {
                    name: name.to_owned(),
                    definition: body.replace("%(program_name)s", name),
                    unit_files: vec![main.to_owned(), path.to_owned()],
                    uid,
                    ..Launch::default()
                };
                let included = section.value("files").filter(|_| path == main).unwrap_or_default();
                queue.extend(included.split_whitespace().map(|pattern| join(here, pattern)));
                sections.push(section);
            }
        });
    }
    let global = |name| {
        sections
            .iter()
            .find_map(|section| section.value(name).map(str::to_owned))
    };
    let (event_log, log_directory) = (global("logfile"), global("childlogdir"));
    let programs = sections.into_iter().filter_map(|mut launch| {
        launch.command = launch.value("command")?.to_owned();
        launch.directory = launch.value("directory").unwrap_or("/").to_owned();
        launch.environment = launch.value("environment").unwrap_or_default().replace(',', "\n");
        for stream in ["stderr", "stdout"] {
            let directory = log_directory.as_deref().unwrap_or("/tmp");
            let path = match launch.value(&format!("{stream}_logfile")) {
                None | Some("AUTO") => format!("{directory}/{}-{stream}---*.log", launch.name),
                Some(path) => path
                    .split_once("%(")
                    .map_or(path.to_owned(), |(start, _)| format!("{start}*")),
            };
            launch.outputs.insert(stream.to_owned(), Some(path));
        }
        Some(SupervisedProgram {
            supervisor: Supervisor::Supervisord,
            launch,
            event_log: event_log.clone(),
            pid: None,
            twins: Vec::new(),
        })
    });
    programs.collect()
}

fn pm2(path: &str, text: &str) -> Vec<SupervisedProgram> {
    let saved: Vec<serde_json::Value> = serde_json::from_str(text).unwrap_or_default();
    let programs = saved.iter().filter_map(|app| {
        let field = |name: &str| app[name].as_str().map(str::to_owned);
        let launch = Launch {
            name: field("name")?,
            command: field("pm_exec_path")?,
            directory: field("pm_cwd")?,
            environment: format!("PORT={}", app["env"]["PORT"]),
            definition: format!("PIDFile={}", field("pm_pid_path").unwrap_or_default()),
            outputs: ["pm_err_log_path", "pm_out_log_path"]
                .map(|name| (name.to_owned(), field(name)))
                .into(),
            unit_files: vec![path.to_owned()],
            ..Launch::default()
        };
        Some(SupervisedProgram {
            supervisor: Supervisor::Pm2,
            launch,
            event_log: Some(path.replace("dump.pm2", "pm2.log")),
            pid: None,
            twins: Vec::new(),
        })
    });
    programs.collect()
}

/// Returns the program of a pid file, with the default logs. Only `pm2 save` stores its other settings.
fn unsaved_pm2(pid_file: &str) -> Option<SupervisedProgram> {
    let (home, file) = pid_file.rsplit_once("/pids/")?;
    let name = file.rsplit_once('-')?.0;
    let launch = Launch {
        name: name.to_owned(),
        directory: "/".to_owned(),
        definition: format!("PIDFile={pid_file}"),
        outputs: ["error", "out"]
            .map(|stream| (stream.to_owned(), Some(format!("{home}/logs/{name}-{stream}*.log"))))
            .into(),
        unit_files: vec![pid_file.to_owned()],
        ..Launch::default()
    };
    Some(SupervisedProgram {
        supervisor: Supervisor::Pm2,
        launch,
        event_log: Some(format!("{home}/pm2.log")),
        pid: None,
        twins: Vec::new(),
    })
}

fn runit(path: &str, script: &str) -> Option<SupervisedProgram> {
    let home = path.strip_suffix("/run")?;
    let last = |start: &str| script.lines().rev().find_map(|line| line.trim().strip_prefix(start));
    let launch = Launch {
        name: home.rsplit('/').next()?.to_owned(),
        command: last("exec ")?.to_owned(),
        directory: last("cd ").unwrap_or(home).to_owned(),
        environment: script.to_owned(),
        definition: format!("PIDFile={home}/supervise/pid"),
        outputs: [("log".to_owned(), Some(format!("{home}/log/main/current")))].into(),
        unit_files: vec![path.to_owned()],
        ..Launch::default()
    };
    Some(SupervisedProgram {
        supervisor: Supervisor::Runit,
        launch,
        event_log: None,
        pid: None,
        twins: Vec::new(),
    })
}

/// Returns the program of a script as runit has it. daemontools keeps no pid file.
fn daemontools(path: &str, script: &str) -> Option<SupervisedProgram> {
    let mut program = runit(path, script)?;
    program.supervisor = Supervisor::Daemontools;
    program.launch.definition.clear();
    Some(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_of_daemontools_gives_the_name_directory_and_command() {
        let program = daemontools("/s/shop/run", "#!/bin/sh\ncd /srv\nexec shop -c a.json\n").unwrap();
        assert_eq!(program.status_command(), "svstat /s/shop");
        let Launch {
            name,
            directory,
            command,
            ..
        } = program.launch;
        assert_eq!([name, directory, command], ["shop", "/srv", "shop -c a.json"]);
    }

    #[test]
    fn a_pid_file_of_pm2_gives_the_name_and_logs() {
        let launch = unsaved_pm2("/p/pids/shop-api-12.pid").unwrap().launch;
        assert_eq!(launch.name, "shop-api");
        assert_eq!(launch.outputs["error"].as_deref(), Some("/p/logs/shop-api-error*.log"));
    }

    #[test]
    fn an_included_program_has_its_port_and_logs() {
        let (dir, sample, pid) = (tempfile::tempdir().unwrap(), Sample::default(), std::process::id());
        let main = dir.path().join("main.conf");
        std::fs::write(
            &main,
            "[supervisord]\nlogfile=/l/s.log ; main\nchildlogdir=/l\n[include]\nfiles = *.ini",
        )
        .unwrap();
        let section = "[program:api]\ncommand=/x/api --port 7001\nstderr_logfile=/l/%(program_name)s.err";
        std::fs::write(dir.path().join("a.ini"), section).unwrap();
        let found = supervisord(&mut ConfigReader::new(&sample, pid, "/"), main.to_str().unwrap(), None);
        let [SupervisedProgram { launch, event_log, .. }] = &found[..] else {
            panic!("{} programs", found.len())
        };
        assert_eq!(event_log.as_deref(), Some("/l/s.log"));
        assert_eq!(launch.addresses(&sample).listeners[0].0.to_string(), "[::]:7001");
        assert_eq!(
            Vec::from_iter(launch.outputs.values().flatten()),
            ["/l/api.err", "/l/api-stdout---*.log"]
        );
    }
}
