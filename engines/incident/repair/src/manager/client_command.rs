//! Reads which containers a command line of Docker, Podman or Compose runs.

use std::path::Path;

use qd_host_model::Container;
use qd_inspect::files::join;

const CLIENTS: [&str; 2] = ["docker", "podman"];
/// Compose ends all its containers as soon as one has ended.
const ABORT_OPTIONS: [&str; 3] = [
    "--abort-on-container-exit",
    "--abort-on-container-failure",
    "--exit-code-from",
];

/// The ways in which a client is tied to a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subcommand {
    /// `run`, which creates it.
    Run,
    /// `start` or `compose up`.
    Start,
    /// `attach`, `wait` or `logs`, which end with it.
    Follow,
}

/// A command line that starts or follows containers.
#[derive(Debug)]
pub(super) struct ClientCommand<'a> {
    client: &'static str,
    pub(super) is_compose: bool,
    pub(super) subcommand: Subcommand,
    /// The words between the program and the subcommand.
    options: &'a [String],
    arguments: &'a [String],
    directory: &'a str,
}

/// Returns the client of a program such as `/usr/bin/docker` or `podman-compose`.
pub(super) fn client_of(path: &str) -> Option<&'static str> {
    let name = path.rsplit('/').next()?.trim_end_matches("-compose");
    CLIENTS.into_iter().find(|client| *client == name)
}

/// Returns the values of an option, in the forms `-f VALUE` and `--file=VALUE`.
fn option_values<'a>(words: &'a [String], names: &[&str]) -> Vec<&'a str> {
    let value = |(index, word): (usize, &'a String)| match word.split_once('=') {
        Some((name, value)) => names.contains(&name).then_some(value),
        None => words
            .get(index + 1)
            .filter(|_| names.contains(&word.as_str()))
            .map(String::as_str),
    };
    words.iter().enumerate().filter_map(value).collect()
}

impl<'a> ClientCommand<'a> {
    /// Parses a command that runs in `directory`. Words such as `sh -c` may come before the client.
    pub(super) fn parse(words: &'a [String], directory: &'a str) -> Option<Self> {
        let program = words.iter().position(|word| client_of(word).is_some())?;
        let rest = &words[program + 1..];
        let (index, subcommand) = rest.iter().enumerate().find_map(|(index, word)| match word.as_str() {
            "run" => Some((index, Some(Subcommand::Run))),
            "start" | "up" => Some((index, Some(Subcommand::Start))),
            "attach" | "wait" | "logs" => Some((index, Some(Subcommand::Follow))),
            // Its command may have any of the words above.
            "exec" => Some((index, None)),
            _ => None,
        })?;
        let options = &rest[..index];
        Some(Self {
            client: client_of(&words[program])?,
            is_compose: words[program].ends_with("-compose") || options.iter().any(|word| word == "compose"),
            subcommand: subcommand?,
            options,
            arguments: &rest[index + 1..],
            directory,
        })
    }

    pub(super) fn has_argument(&self, wanted: &str) -> bool {
        self.arguments.iter().any(|word| word == wanted)
    }

    /// Returns the name that `run` gives its container.
    pub(super) fn new_name(&self) -> Option<&'a str> {
        let names = option_values(self.arguments, &["--name"]);
        names.first().copied().filter(|_| self.subcommand == Subcommand::Run)
    }

    /// Returns whether it keeps its other containers running while one of them restarts.
    pub(super) fn outlives_a_container(&self) -> bool {
        let is_abort = |word: &String| ABORT_OPTIONS.iter().any(|option| word.starts_with(option));
        self.is_compose && !self.arguments.iter().any(is_abort)
    }

    /// Returns whether it is a `run` that leaves the name to the runtime, and could have created a container.
    pub(super) fn may_have_created(&self, container: &Container) -> bool {
        let image = container.image.as_deref().filter(|image| self.has_argument(image));
        let is_unnamed_run = self.subcommand == Subcommand::Run && !self.is_compose && self.new_name().is_none();
        // Docker's own names have the form `eager_turing`.
        is_unnamed_run && image.is_some() && container.name.contains('_') && container.project.is_none()
    }

    /// Returns whether it names a container, or its Compose service. `all` has the other containers of the machine.
    pub(super) fn names(&self, container: &Container, all: &[impl AsRef<Container>]) -> bool {
        if self.is_compose {
            return self.has_project_of(container) && self.has_service_of(container, all);
        }
        // Docker shows 12 digits of an ID.
        let is_id = |word: &String| word.len() >= 12 && container.id.starts_with(word.as_str());
        let is_named = match self.subcommand {
            Subcommand::Run => self.new_name() == Some(&container.name),
            _ => self.has_argument(&container.name) || self.arguments.iter().any(is_id),
        };
        is_named && self.client == container.client
    }

    fn has_project_of(&self, container: &Container) -> bool {
        let Some(directory) = container.project_directory.as_deref() else {
            return false;
        };
        if let Some(project) = option_values(self.options, &["-p", "--project-name"]).pop() {
            return container.project.as_deref() == Some(project);
        }
        let files = option_values(self.options, &["-f", "--file"]);
        let is_own_file = |file: &&str| {
            let path = join(self.directory, file);
            container.compose_files.iter().any(|own| join(directory, own) == path)
        };
        let named = option_values(self.options, &["--project-directory"]).pop();
        let own_directory = join(self.directory, named.unwrap_or_default());
        files.iter().any(is_own_file) || files.is_empty() && Path::new(&own_directory) == Path::new(directory)
    }

    fn has_service_of(&self, container: &Container, all: &[impl AsRef<Container>]) -> bool {
        let is_listed = |other: &Container| other.service.as_ref().is_some_and(|name| self.has_argument(name));
        let mut project = all
            .iter()
            .map(AsRef::as_ref)
            .filter(|other| other.shares_project(container));
        // The value of this option does not select a service.
        let has_list = option_values(self.arguments, &["--exit-code-from"]).is_empty() && project.any(is_listed);
        container.is_one_off == (self.subcommand == Subcommand::Run) && (!has_list || is_listed(container))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn container(name: &str) -> Arc<Container> {
        Arc::new(Container {
            name: format!("shop-{name}-1"),
            client: "docker",
            project: Some("shop".to_owned()),
            service: Some(name.to_owned()),
            project_directory: Some("/srv/shop".to_owned()),
            compose_files: vec!["/srv/shop/compose.yaml".to_owned()],
            ..Container::default()
        })
    }

    #[test]
    fn a_command_names_only_the_containers_that_it_runs() {
        let all = [container("web"), container("db")];
        for (directory, line, expected) in [
            ("/", "/usr/bin/docker run --rm --name shop-web-1 nginx", true),
            ("/", "/bin/sh -c docker container run --name=shop-web-1 nginx", true),
            ("/", "docker start -a shop-web-1", true),
            ("/", "podman start -a shop-web-1", false),
            ("/", "docker run --link shop-web-1 backup", false),
            ("/", "docker exec shop-web-1 npm start shop-web-1", false),
            ("/srv/shop", "docker compose up", true),
            ("/srv/blog", "docker compose up", false),
            (
                "/srv",
                "python3 /usr/bin/docker-compose -f shop/compose.yaml up web",
                true,
            ),
            ("/srv/shop", "docker compose up db", false),
            ("/srv/shop", "docker compose up --exit-code-from db", true),
            ("/srv/shop", "docker compose run web migrate", false),
            ("/srv/shop", "docker compose -p staging up", false),
        ] {
            let words = Vec::from_iter(line.split(' ').map(str::to_owned));
            let names = ClientCommand::parse(&words, directory).is_some_and(|command| command.names(&all[0], &all));
            assert_eq!(names, expected, "{line}");
        }
    }
}
