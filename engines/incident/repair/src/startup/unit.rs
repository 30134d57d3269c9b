//! Reads a service's start from its unit's files. systemd itself would report the unit as it was at its last reload.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

use qd_host_model::Sample;
use qd_services::settings::Launch;
use rustix::thread::CapabilitySet;

use super::{
    Account, Argument, Bind, Difference, Environment, Origin, ProgramName, Startup, StartupError, UnitDirectory,
    UnitView, account::group_id, host_reader, is_script,
};

/// The settings for directories that systemd creates, each with its parent and its variable.
const DIRECTORIES: [(&str, &str, &str); 5] = [
    ("RuntimeDirectory", "/run", "RUNTIME_DIRECTORY"),
    ("StateDirectory", "/var/lib", "STATE_DIRECTORY"),
    ("CacheDirectory", "/var/cache", "CACHE_DIRECTORY"),
    ("LogsDirectory", "/var/log", "LOGS_DIRECTORY"),
    ("ConfigurationDirectory", "/etc", "CONFIGURATION_DIRECTORY"),
];
/// With one of these, none of the service's paths means what it does on the machine.
const ROOT_SETTINGS: [&str; 2] = ["RootDirectory", "RootImage"];
/// These give the service a directory of files, which exists only while it runs.
const CREDENTIAL_SETTINGS: [&str; 4] = [
    "ImportCredential",
    "LoadCredential",
    "LoadCredentialEncrypted",
    "SetCredential",
];
/// A package's script reads the configuration that users edit, and does not write it.
const PACKAGE_DIRECTORIES: [&str; 4] = ["/lib", "/usr/lib", "/usr/sbin", "/usr/share"];
const COMMAND_PREFIXES: [char; 5] = ['@', '-', ':', '+', '!'];

struct Unit<'a> {
    name: &'a str,
    launch: Launch,
    /// The user whose systemd runs it.
    manager: Account,
}

impl Unit<'_> {
    /// Expands the specifiers that [`Launch`] has left.
    fn expand(&self, setting: &str, value: &str) -> Result<String, StartupError> {
        let stem = self.name.trim_end_matches(".service");
        let is_system = self.manager.uid == 0;
        let mut expanded = String::new();
        let mut letters = value.chars();
        while let Some(letter) = letters.next() {
            if letter != '%' {
                expanded.push(letter);
                continue;
            }
            let uid = self.manager.uid.to_string();
            expanded.push_str(match letters.next() {
                None | Some('%') => "%",
                Some('n') => self.name,
                Some('N') => stem,
                Some('p') => stem.split('@').next().unwrap_or(stem),
                Some('h') => &self.manager.home,
                Some('u') => &self.manager.name,
                Some('U') => &uid,
                Some('S') if is_system => "/var/lib",
                Some('C') if is_system => "/var/cache",
                Some('E') if is_system => "/etc",
                Some(_) => return Err(StartupError::Unsupported(setting.to_owned())),
            });
        }
        Ok(expanded)
    }

    fn value(&self, setting: &str) -> Result<Option<String>, StartupError> {
        self.launch
            .value(setting)
            .map(|value| self.expand(setting, value))
            .transpose()
    }

    fn split(&self, setting: &str, value: &str) -> Result<Vec<String>, StartupError> {
        // systemd takes these for the escapes of C, and a shell does not.
        if ["\\x", "\\n", "\\t", "\\s"].iter().any(|escape| value.contains(escape)) {
            return Err(StartupError::Unsupported(setting.to_owned()));
        }
        let words = shell_words::split(&self.expand(setting, value)?);
        words.map_err(|_| StartupError::Unsupported(setting.to_owned()))
    }

    /// Returns the words of all lines of a setting that is a list.
    fn words(&self, setting: &str) -> Result<Vec<String>, StartupError> {
        let lines = self.launch.values(setting).into_iter();
        let words: Result<Vec<_>, _> = lines.map(|line| self.split(setting, line)).collect();
        Ok(words?.concat())
    }

    fn is_set(&self, setting: &str) -> bool {
        let value = self.launch.value(setting);
        value.is_some_and(|value| !["no", "false", "off", "0"].contains(&value))
    }

    fn account(&self) -> Result<Account, StartupError> {
        let is_dynamic = self.is_set("DynamicUser");
        let default = || is_dynamic.then(|| self.launch.name.clone());
        let mut account = match self.value("User")?.or_else(default) {
            // A dynamic user exists only while the service runs.
            Some(user) if is_dynamic => return Ok(Account::find(&user).unwrap_or_else(|_| Account::from_uid(None))),
            Some(user) => Account::find(&user)?,
            None => self.manager.clone(),
        };
        if let Some(group) = self.value("Group")? {
            account.gid = group_id(&group)?;
        }
        for group in self.words("SupplementaryGroups")? {
            account.groups.push(group_id(&group)?);
        }
        Ok(account)
    }

    fn capabilities(&self) -> Result<u64, StartupError> {
        let bits = |name: &String| {
            let capability = CapabilitySet::from_name(name.to_uppercase().trim_start_matches("CAP_"));
            let unsupported = || StartupError::Unsupported("AmbientCapabilities".to_owned());
            capability.map(|set| set.bits()).ok_or_else(unsupported)
        };
        let names = self.words("AmbientCapabilities")?;
        names.iter().try_fold(0, |mask, name| Ok(mask | bits(name)?))
    }

    fn directories(&self, environment: &mut Environment) -> Result<Vec<UnitDirectory>, StartupError> {
        let mut directories = Vec::new();
        // A user's systemd keeps them below the user's own directories.
        for (setting, parent, variable) in DIRECTORIES.into_iter().filter(|_| self.manager.uid == 0) {
            let mode = self.launch.value(&format!("{setting}Mode"));
            let mode = mode.and_then(|mode| u32::from_str_radix(mode, 8).ok()).unwrap_or(0o755);
            let path = |word: String| format!("{parent}/{}", word.split(':').next().unwrap_or_default());
            let paths = Vec::from_iter(self.words(setting)?.into_iter().map(path));
            if !paths.is_empty() {
                environment.set(variable, &paths.join(":"), Origin::Standard);
            }
            directories.extend(paths.into_iter().map(|path| UnitDirectory { path, mode }));
        }
        Ok(directories)
    }

    /// Returns the paths of several settings, without their prefixes `-` and `+`.
    fn paths(&self, settings: &[&str]) -> Result<Vec<String>, StartupError> {
        let lists: Result<Vec<_>, _> = settings.iter().map(|setting| self.words(setting)).collect();
        let words = lists?.concat();
        Ok(words
            .iter()
            .map(|word| word.trim_start_matches(['-', '+']).to_owned())
            .collect())
    }

    fn view(&self, directories: Vec<UnitDirectory>) -> Result<UnitView, StartupError> {
        // Each has the form `SOURCE[:DESTINATION[:OPTIONS]]`.
        let bind = |word: &String| {
            let mut paths = word.split(':').map(str::to_owned);
            let source = paths.next()?;
            Some(Bind {
                destination: paths.next().unwrap_or_else(|| source.clone()),
                source,
            })
        };
        let mut view = UnitView {
            binds: self
                .paths(&["BindPaths", "BindReadOnlyPaths"])?
                .iter()
                .filter_map(bind)
                .collect(),
            read_only: self.paths(&["ReadOnlyPaths", "ReadOnlyDirectories"])?,
            writable: self.paths(&["ReadWritePaths", "ReadWriteDirectories"])?,
            hidden: self.paths(&["InaccessiblePaths", "InaccessibleDirectories"])?,
            directories,
        };
        let level = |setting| self.launch.value(setting).filter(|_| self.is_set(setting));
        view.protect(level("ProtectSystem"), level("ProtectHome"), self.is_set("PrivateTmp"));
        Ok(view)
    }

    /// Adds the unit's own variables. Those of its files override those of `Environment=`. Returns those files.
    fn read_variables(&self, environment: &mut Environment) -> Result<Vec<String>, StartupError> {
        let mut paths = Vec::new();
        for assignment in self.words("Environment")? {
            environment.assign(&assignment, Origin::Public);
        }
        for value in self.launch.values("EnvironmentFile") {
            let pattern = self.expand("EnvironmentFile", value.trim_start_matches('-'))?;
            for path in host_reader(&Sample::default()).expand(&pattern) {
                paths.push(path.clone());
                match fs::read(&path) {
                    Ok(bytes) => environment.read_file(&String::from_utf8_lossy(&bytes), origin_of_file(&path)),
                    Err(_) if value.starts_with('-') => {}
                    // Another unit may write one in /run just before the start.
                    Err(error) if error.kind() == io::ErrorKind::NotFound && !path.starts_with("/run/") => {
                        return Err(missing("EnvironmentFile", path));
                    }
                    Err(_) => return Err(StartupError::Unsupported("EnvironmentFile".to_owned())),
                }
            }
        }
        for name in self.words("UnsetEnvironment")? {
            environment.unset(&name);
        }
        Ok(paths)
    }

    fn directory(&self, account: &Account, created: &[UnitDirectory]) -> Result<String, StartupError> {
        let Some(value) = self.value("WorkingDirectory")? else {
            return Ok(if self.manager.uid == 0 { "/" } else { &account.home }.to_owned());
        };
        let path = value.trim_start_matches('-');
        let path = if path == "~" { &account.home } else { path };
        let is_created = created.iter().any(|own| Path::new(&own.path) == Path::new(path));
        match (is_created || Path::new(path).is_dir(), value.starts_with('-')) {
            (true, _) => Ok(path.to_owned()),
            (false, true) => Ok("/".to_owned()),
            (false, false) => Err(missing("WorkingDirectory", path.to_owned())),
        }
    }

    /// Returns the commands before the start that do more than test the configuration, and the text of local scripts.
    fn preparation(&self, program: &ProgramName) -> String {
        let mut text = String::new();
        for line in self.launch.values("ExecStartPre") {
            let executable = line
                .trim_start_matches(COMMAND_PREFIXES)
                .split(' ')
                .next()
                .unwrap_or_default();
            if program.is_name(executable) {
                continue;
            }
            text.extend([line, "\n"]);
            let is_packaged = |path: &str| PACKAGE_DIRECTORIES.iter().any(|directory| path.starts_with(directory));
            let scripts = qd_inspect::config::words(line).map(|word| word.trim_start_matches(COMMAND_PREFIXES));
            text.extend(
                scripts
                    .filter(|word| !is_packaged(word) && is_script(word))
                    .flat_map(fs::read_to_string),
            );
        }
        text
    }

    fn startup(&self, program: &ProgramName, is_running: bool) -> Result<Startup, StartupError> {
        if let Some(setting) = ROOT_SETTINGS.into_iter().find(|setting| self.is_set(setting)) {
            return Err(StartupError::Unsupported(setting.to_owned()));
        }
        let line = self.launch.value("ExecStart").ok_or(StartupError::Unknown)?;
        let (prefixes, line) = line.split_at(line.len() - line.trim_start_matches(COMMAND_PREFIXES).len());
        let mut account = self.account()?;
        account.capabilities = self.capabilities()?;
        let mut environment = Environment::standard(&account);
        let directories = self.directories(&mut environment)?;
        let definition_files = [self.launch.unit_files.clone(), self.read_variables(&mut environment)?].concat();
        let mut words = self.split("ExecStart", line)?;
        // The second word is then only the name that the process gets.
        if prefixes.contains('@') && words.len() > 1 {
            words.remove(1);
        }
        let command = if prefixes.contains(':') {
            Vec::from_iter(words.into_iter().map(Argument::literal))
        } else {
            Vec::from_iter(words.iter().flat_map(|word| environment.expand(word)))
        };
        let credentials = format!("/run/credentials/{}", self.name);
        environment.set("CREDENTIALS_DIRECTORY", &credentials, Origin::Standard);
        let has_credentials = fs::read_dir(credentials).is_ok_and(|mut entries| entries.next().is_some());
        let settings = CREDENTIAL_SETTINGS
            .into_iter()
            .filter(|_| !has_credentials)
            .chain(["DynamicUser"]);
        let settings = settings.filter(|setting| self.is_set(setting));
        let mut differences = Vec::from_iter(settings.map(|setting| Difference::Files(setting.to_owned())));
        let preparation = self.preparation(program);
        if !is_running && !preparation.is_empty() {
            differences.push(Difference::Preparation);
        }
        Ok(Startup {
            directory: self.directory(&account, &directories)?,
            account: if prefixes.contains(['+', '!']) {
                self.manager.clone()
            } else {
                account
            },
            environment,
            has_own_arguments: command.first().is_some_and(|word| program.is_server(&word.value)),
            command,
            is_from_process: false,
            view: if prefixes.contains('+') {
                UnitView {
                    directories,
                    ..UnitView::default()
                }
            } else {
                self.view(directories)?
            },
            definition_files,
            preparation,
            differences,
        })
    }
}

fn missing(setting: &str, value: String) -> StartupError {
    StartupError::Missing {
        setting: setting.to_owned(),
        value,
    }
}

fn origin_of_file(path: &str) -> Origin {
    let permits_others = |path: &Path, bits| path.metadata().is_ok_and(|metadata| metadata.mode() & bits != 0);
    let mut directories = Path::new(path).ancestors().skip(1);
    if permits_others(Path::new(path), 0o004) && directories.all(|directory| permits_others(directory, 0o001)) {
        Origin::Public
    } else {
        Origin::Private
    }
}

/// Reads a unit of the system, or one of this user's in `directory`.
pub(super) fn read(
    name: &str,
    directory: Option<&str>,
    program: &ProgramName,
    is_running: bool,
) -> Result<Startup, StartupError> {
    let sample = Sample::default();
    let (launch, uid) = match directory {
        Some(directory) => (Launch::from_unit_in(&sample, name, &[directory]), crate::own_uid()),
        None => (Launch::from_unit(&sample, name), 0),
    };
    let manager = Account::from_uid(Some(uid));
    Unit { name, launch, manager }.startup(program, is_running)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn startup(definition: &str, is_running: bool) -> Result<Startup, StartupError> {
        let launch = Launch {
            definition: definition.to_owned(),
            ..Launch::default()
        };
        let program = ProgramName {
            test: "balancer".to_owned(),
            ..ProgramName::default()
        };
        let unit = Unit {
            name: "edge.service",
            launch,
            manager: Account::unnamed(0),
        };
        unit.startup(&program, is_running)
    }

    #[test]
    fn the_command_has_the_variables_of_the_unit_and_of_its_files() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "EXTRA=\"-f /etc/more\"\n").unwrap();
        let definition = format!(
            "EnvironmentFile={}\nEnvironmentFile=-/nonexistent\nEnvironment=\"FILE=%E/%N.cfg\" EXTRA=-q\n\
             ExecStart=/old\nExecStart=\nExecStart=-/usr/sbin/balancer -g 'daemon off;' -f ${{FILE}} $EXTRA\n\
             User=4321\nGroup=77\nAmbientCapabilities=CAP_NET_BIND_SERVICE\nRuntimeDirectory=edge\nRuntimeDirectoryMode=0750",
            file.path().display()
        );
        let found = startup(&definition, true).unwrap();
        assert_eq!(
            Vec::from_iter(found.command.iter().map(|word| word.value.as_str())),
            [
                "/usr/sbin/balancer",
                "-g",
                "daemon off;",
                "-f",
                "/etc/edge.cfg",
                "-f",
                "/etc/more"
            ]
        );
        assert!(found.has_own_arguments);
        let account = &found.account;
        assert_eq!((account.uid, account.gid, account.capabilities), (4321, 77, 1 << 10));
        assert_eq!(
            (found.view.directories[0].path.as_str(), found.view.directories[0].mode),
            ("/run/edge", 0o750)
        );
    }

    #[test]
    fn a_missing_user_file_or_directory_would_fail_the_start() {
        for setting in [
            "User=no-such-user",
            "EnvironmentFile=/nonexistent",
            "WorkingDirectory=/nonexistent",
        ] {
            let error = startup(&format!("ExecStart=/usr/sbin/balancer\n{setting}"), true).unwrap_err();
            assert_eq!(error.to_string(), format!("{setting} was not found"));
        }
    }

    #[test]
    fn only_a_stopped_service_lacks_what_its_other_commands_prepare() {
        let differences = |before: &str, is_running| {
            let definition = format!("ExecStartPre={before}\nExecStart=/usr/sbin/balancer");
            startup(&definition, is_running).unwrap().differences
        };
        assert_eq!(differences("-/usr/bin/render", false), [Difference::Preparation]);
        assert_eq!(differences("-/usr/bin/render", true), []);
        assert_eq!(differences("/usr/sbin/balancer -c", false), []);
    }
}
