//! The file that tells the init what to run: NUL-terminated fields, in the order of `read_launch` in `init.c`.

use qd_image::RunConfig;
use serde::{Deserialize, Serialize};

use crate::image::Error;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The standard streams of the command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Streams {
    /// Pipes, which the init relays in messages of [`crate::image::protocol`].
    #[default]
    Pipes,
    /// The serial console, as the controlling terminal. An unknown size is zero.
    Terminal {
        /// The height.
        rows: u16,
        /// The width.
        columns: u16,
    },
}

/// The settings of one run. They override the image's, as the flags of `docker run` do.
#[derive(Debug, Clone, Default)]
pub struct Launch {
    /// Replaces the image's entrypoint and removes its command. Empty for no entrypoint.
    pub entrypoint: Option<String>,
    /// Replaces the image's command, unless empty.
    pub command: Vec<String>,
    /// Further variables, as `KEY=VALUE`.
    pub env: Vec<String>,
    /// The working directory, which is created if necessary.
    pub working_dir: Option<String>,
    /// The guest's host name.
    pub hostname: String,
    /// The command's standard streams.
    pub streams: Streams,
}

/// A user, resolved in the image's `/etc/passwd` and `/etc/group`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
    pub(crate) home: String,
}

impl Launch {
    fn arguments(&self, image: &RunConfig) -> Vec<String> {
        let (entrypoint, default_command) = match &self.entrypoint {
            Some(program) => (
                Vec::from_iter(Some(program.clone()).filter(|name| !name.is_empty())),
                &[][..],
            ),
            None => (image.entrypoint.clone(), &image.cmd[..]),
        };
        let command = if self.command.is_empty() {
            default_command
        } else {
            &self.command
        };
        [&entrypoint, command].concat()
    }

    /// Returns the environment, in which the last value of each name wins.
    fn environment(&self, image: &RunConfig, home: &str) -> Vec<String> {
        let mut defaults = vec![
            format!("PATH={DEFAULT_PATH}"),
            format!("HOSTNAME={}", self.hostname),
            format!("HOME={home}"),
        ];
        if self.streams != Streams::Pipes {
            defaults.push("TERM=xterm".to_owned());
        }
        let mut env: Vec<String> = Vec::new();
        for variable in defaults.iter().chain(&image.env).chain(&self.env) {
            env.retain(|earlier| earlier.split('=').next() != variable.split('=').next());
            env.push(variable.clone());
        }
        env
    }

    pub(crate) fn encode(&self, image: &RunConfig, account: &Account) -> Result<Vec<u8>, Error> {
        let (arguments, env) = (self.arguments(image), self.environment(image, &account.home));
        if arguments.is_empty() {
            return Err(Error::NoCommand);
        }
        let (is_piped, rows, columns) = match self.streams {
            Streams::Pipes => (1, 0, 0),
            Streams::Terminal { rows, columns } => (0, rows.into(), columns.into()),
        };
        let working_dir = self.working_dir.as_ref().unwrap_or(&image.working_dir);
        let search_path = env.iter().find_map(|variable| variable.strip_prefix("PATH="));
        let mut fields = Vec::from([account.uid, account.gid, is_piped, rows, columns].map(|n| n.to_string()));
        fields.extend([
            self.hostname.clone(),
            format!("127.0.0.1\tlocalhost {}\n::1\tlocalhost\n", self.hostname),
            format!("/{}", working_dir.trim_start_matches('/')),
            search_path.unwrap_or(DEFAULT_PATH).to_owned(),
        ]);
        for list in [account.groups.iter().map(u32::to_string).collect(), arguments, env] {
            fields.push(list.len().to_string());
            fields.extend(list);
        }
        if fields.iter().any(|field| field.contains('\0')) {
            return Err(Error::NulByte);
        }
        Ok((fields.join("\0") + "\0").into_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    fn image() -> RunConfig {
        RunConfig {
            entrypoint: strings(&["tini", "--"]),
            cmd: strings(&["app"]),
            env: strings(&["PATH=/opt", "A=1", "AB=2"]),
            ..RunConfig::default()
        }
    }

    #[test]
    fn overrides_follow_docker() {
        for (entrypoint, command, expected) in [
            (None, &[][..], &["tini", "--", "app"][..]),
            (None, &["sh"], &["tini", "--", "sh"]),
            (Some("env"), &[], &["env"]),
            (Some(""), &["sh", ""], &["sh", ""]),
        ] {
            let launch = Launch {
                entrypoint: entrypoint.map(str::to_owned),
                command: strings(command),
                ..Launch::default()
            };
            assert_eq!(launch.arguments(&image()), expected);
        }
        let launch = Launch {
            env: strings(&["A=x=y"]),
            hostname: "web".to_owned(),
            ..Launch::default()
        };
        assert_eq!(
            launch.environment(&image(), "/root"),
            ["HOSTNAME=web", "HOME=/root", "PATH=/opt", "AB=2", "A=x=y"]
        );
    }

    #[test]
    fn unusable_commands_are_refused() {
        let encode = |launch: Launch| launch.encode(&image(), &Account::default());
        assert!(matches!(
            encode(Launch {
                entrypoint: Some(String::new()),
                ..Launch::default()
            }),
            Err(Error::NoCommand)
        ));
        assert!(matches!(
            encode(Launch {
                command: strings(&["a\0b"]),
                ..Launch::default()
            }),
            Err(Error::NulByte)
        ));
    }
}
