//! Validates settings, merges them with an image's defaults and records the new container.

use std::{fs::File, io::Read};

use qd_image::{Image, RunConfig};
use qd_os::private;

use crate::daemonless::{
    Config, Container, Error, Limits, Network, Store, cgroup,
    error::IoContext,
    log,
    model::Identity,
    parse_signal, pasta,
    process::{is_rootless, now},
    rootless::Users,
    spec,
    store::{FORMAT, SHORT_ID_LENGTH},
};

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Docker's minimum. The runtime itself needs about this much.
const MIN_MEMORY: u64 = 6 << 20;
const MAX_NAME_LENGTH: usize = 128;
const MAX_HOSTNAME_LENGTH: usize = 64;

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_.-".contains(c)
}

fn check_name(kind: &str, name: &str, max_length: usize) -> Result<(), Error> {
    let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if starts_well && name.len() <= max_length && name.chars().all(is_name_character) {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "invalid {kind} `{name}`: expected up to {max_length} letters, digits, `_`, `.` and `-`, \
         starting with a letter or digit"
    )))
}

impl Store {
    /// Checks what does not depend on the image, so that a mistake is reported before a long download.
    ///
    /// # Errors
    /// When a setting is invalid, or unsupported for this user.
    pub fn validate(&self, name: Option<&str>, config: &Config) -> Result<(), Error> {
        let invalid = |message: String| Err(Error::Invalid(message));
        name.map_or(Ok(()), |name| check_name("name", name, MAX_NAME_LENGTH))?;
        if !config.hostname.is_empty() {
            check_name("host name", &config.hostname, MAX_HOSTNAME_LENGTH)?;
        }
        if !config.workdir.is_empty() && !config.workdir.starts_with('/') {
            return invalid(format!(
                "invalid working directory `{}`: expected an absolute path",
                config.workdir
            ));
        }
        for (index, mount) in config.mounts.iter().enumerate() {
            if config.mounts[..index]
                .iter()
                .any(|m| m.destination == mount.destination)
            {
                return invalid(format!("duplicate mount point {}", mount.destination.display()));
            }
        }
        if !config.ports.is_empty() && config.network != Network::Private {
            return invalid(format!("cannot publish ports with --network {}", config.network));
        }
        if !config.ports.is_empty()
            && let Err(error) = pasta::find()
        {
            return invalid(format!(
                "cannot publish ports: {error}; install it, or open all of the container's ports with --network host"
            ));
        }
        spec::capabilities(config, &config.network, u64::MAX)?;
        if let Some(memory) = config.limits.memory.filter(|memory| *memory < MIN_MEMORY) {
            return invalid(format!("invalid memory limit of {memory} bytes: the minimum is 6m"));
        }
        if let Some(cpus) = config.limits.cpus.filter(|cpus| !(0.01..=65_536.0).contains(cpus)) {
            return invalid(format!("invalid CPU limit `{cpus}`: expected 0.01 to 65536"));
        }
        if config.limits != Limits::default() && is_rootless() && !cgroup::has_systemd(true) {
            return invalid("cannot apply limits: they need root, or cgroup v2 and a systemd user session".into());
        }
        Ok(())
    }

    /// Unpacks the image if necessary and records a container, without starting it. The default name is the image's
    /// with a random suffix. `notify` receives what unpacking without root loses.
    ///
    /// # Errors
    /// As [`Self::validate`], and when the name is in use or the image has no such user or no command.
    pub fn create(
        &self,
        name: Option<&str>,
        mut config: Config,
        image: &Image,
        notify: &dyn Fn(&str),
    ) -> Result<Container, Error> {
        self.validate(name, &config)?;
        for port in config.ports.iter_mut().filter(|port| port.host.port() == 0) {
            port.host = port.probe()?;
        }
        let mut random = [0_u8; 32];
        let read = File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut random));
        read.context("read /dev/urandom")?;
        let id = hex::encode(random);
        let mut target = None;
        if let Network::Container(key) = &mut config.network {
            *key = target.insert(self.inspect(key)?).id.clone();
        }
        if let Some(key) = &mut config.pid_container {
            *key = target.insert(self.inspect(key)?).id.clone();
        }
        apply_defaults(&mut config, image.config(), &id)?;
        if let Some(warning) = image.health_check_warning() {
            notify(&warning);
        }
        let users = Users::choose(target.as_ref())?;
        let rootfs = users.unpack(self, image, notify)?;
        let user = rootfs.resolve_user(&config.user)?;
        let additional_gids = users.groups(&user, &config.user)?;
        set_default(&mut config.env, "HOME", &user.home);
        let container = Container {
            name: name.map_or_else(|| default_name(&config.image, &id), str::to_owned),
            log_file: self.bundle(&id).join(log::FILE_NAME),
            created_at: now(),
            format: FORMAT,
            image_root: rootfs.path().to_owned(),
            identity: Identity {
                uid: user.uid,
                gid: user.gid,
                additional_gids,
            },
            id_map: users.id_map(),
            stop_signal: match image.config().stop_signal.as_str() {
                "" => libc::SIGTERM,
                signal => parse_signal(signal)?,
            },
            id,
            config,
            ..Container::default()
        };
        let record = self.record_path(&container.id);
        rootfs.pin(&record)?;
        // The pin of a record that was never written has no effect.
        self.insert(&container).map(|()| container)
    }

    pub(crate) fn insert(&self, container: &Container) -> Result<(), Error> {
        private::create_dir_all(self.dir()).context(format_args!("create {}", self.dir().display()))?;
        let (_lock, name) = (self.lock()?, &container.name);
        if self.read_all()?.iter().any(|other| other.name == *name) {
            return Err(Error::Conflict(format!(
                "the name `{name}` is already in use; remove that container with `qd container rm {name}`"
            )));
        }
        // The record comes first, so that no file exists that removal cannot find.
        self.write(container)?;
        let bundle = self.bundle(&container.id);
        let created = private::create_dir_all(&bundle).and_then(|()| private::write(bundle.join(log::FILE_NAME), ""));
        created.context(format_args!("create {}", bundle.display()))
    }
}

/// Returns `nginx-1f0c3a` for `docker.io/library/nginx:1.27`.
fn default_name(image: &str, id: &str) -> String {
    let last = image.split('@').next().unwrap_or_default().rsplit('/').next();
    let last = last.unwrap_or_default().trim_start_matches("oci:");
    let stem = last.chars().skip_while(|c| !c.is_ascii_alphanumeric());
    let stem = String::from_iter(stem.take_while(|c| is_name_character(*c)).take(32));
    format!("{}-{}", if stem.is_empty() { "qd" } else { &stem }, &id[..6])
}

fn variable_name(pair: &str) -> &str {
    pair.split_once('=').map_or(pair, |(name, _)| name)
}

fn set_default(env: &mut Vec<String>, name: &str, value: &str) {
    if !env.iter().any(|pair| variable_name(pair) == name) {
        env.push(format!("{name}={value}"));
    }
}

fn apply_defaults(config: &mut Config, image: &RunConfig, id: &str) -> Result<(), Error> {
    let (entrypoint, default_command) = match config.entrypoint.as_deref() {
        None => (image.entrypoint.clone(), &image.cmd[..]),
        Some("") => (Vec::new(), &[][..]),
        Some(program) => (vec![program.to_owned()], &[][..]),
    };
    if config.command.is_empty() {
        config.command = default_command.to_vec();
    }
    config.command.splice(..0, entrypoint);
    if config.command.first().is_none_or(String::is_empty) {
        return Err(Error::Invalid(format!(
            "no command specified: add one after `{}`",
            config.image
        )));
    }
    for (setting, default) in [
        (&mut config.user, image.user.clone()),
        (&mut config.hostname, id[..SHORT_ID_LENGTH].to_owned()),
        (
            &mut config.workdir,
            format!("/{}", image.working_dir.trim_start_matches('/')),
        ),
    ] {
        if setting.is_empty() {
            *setting = default;
        }
    }
    let mut env: Vec<String> = Vec::new();
    for pair in image.env.iter().chain(&config.env) {
        env.retain(|earlier| variable_name(earlier) != variable_name(pair));
        // A name without a value unsets the variable.
        env.extend(pair.contains('=').then(|| pair.clone()));
    }
    set_default(&mut env, "PATH", DEFAULT_PATH);
    set_default(&mut env, "HOSTNAME", &config.hostname);
    if config.tty {
        set_default(&mut env, "TERM", "xterm");
    }
    config.env = env;
    config.volumes.extend(image.volumes.iter().map(Into::into));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn settings_override_the_image_as_in_docker() {
        let image = RunConfig {
            entrypoint: strings("entry -x"),
            cmd: strings("default"),
            env: strings("A=1 B=2 PATH=/bin"),
            ..RunConfig::default()
        };
        let merge = |entrypoint: Option<&str>, command| {
            let mut config = Config {
                entrypoint: entrypoint.map(str::to_owned),
                command: strings(command),
                env: strings("A=x=y B"),
                ..Config::default()
            };
            apply_defaults(&mut config, &image, "0123456789abcdef")
                .ok()
                .map(|()| config)
        };
        let config = merge(None, "").unwrap();
        assert_eq!(config.command, strings("entry -x default"));
        assert_eq!(config.env, strings("PATH=/bin A=x=y HOSTNAME=0123456789ab"));
        assert_eq!(config.workdir, "/");
        assert_eq!(merge(None, "a").unwrap().command, strings("entry -x a"));
        assert_eq!(merge(Some("sh"), "").unwrap().command, strings("sh"));
        assert_eq!(merge(Some(""), "a").unwrap().command, strings("a"));
        assert_eq!(merge(Some(""), ""), None);
    }

    #[test]
    fn default_names_are_valid() {
        for (image, expected) in [
            ("localhost:5000/team/nginx:1.27", "nginx-012345"),
            ("app@sha256:ff", "app-012345"),
            ("oci:layout:1", "layout-012345"),
            ("oci:./", "qd-012345"),
        ] {
            assert_eq!(default_name(image, "0123456789"), expected);
        }
    }
}
