//! The containers of a runtime, grouped as Kubernetes shows them.
//!
//! The kubelet never restarts a container. It creates another with the same name, and keeps the last one that exited.
//! Each of those is a [`Run`] here.

use std::collections::HashMap;

use super::{
    State,
    messages::{Container, PodSandbox, PodSandboxMetadata},
};
use crate::Error;

/// The most candidates that an error lists.
const MAX_CANDIDATES: usize = 8;

/// One container of the CRI.
pub(super) struct Run {
    /// `NAMESPACE/POD/CONTAINER`.
    pub(super) name: String,
    pub(super) pod: PodSandboxMetadata,
    pub(super) container: Container,
    /// Whether it has exited and a later run exists.
    is_superseded: bool,
}

impl Run {
    pub(super) fn state(&self) -> State {
        State::from_code(self.container.state)
    }

    fn is_sibling(&self, other: &Self) -> bool {
        self.name == other.name && self.pod.uid == other.pod.uid
    }

    /// Returns whether `key` is the name, `POD/CONTAINER`, `NAMESPACE/POD` or `POD`.
    fn has_name(&self, key: &str) -> bool {
        let (namespace, pod, container) = (&*self.pod.namespace, &*self.pod.name, &*self.container.metadata.name);
        key == self.name
            || key == pod
            || [Some((pod, container)), Some((namespace, pod))].contains(&key.split_once('/'))
    }
}

/// All runs. Those of one container are adjacent, oldest first.
#[derive(Default)]
pub(super) struct Catalog(Vec<Run>);

impl Catalog {
    pub(super) fn new(containers: Vec<Container>, sandboxes: Vec<PodSandbox>) -> Self {
        let pods: HashMap<_, _> = sandboxes.into_iter().map(|one| (one.id, one.metadata)).collect();
        let run = |container: Container| {
            // The sandbox may have been removed between the two lists.
            let label = |name: &str| container.labels.get(name).map_or("unknown", String::as_str).to_owned();
            let pod = pods.get(&container.pod_sandbox_id).cloned();
            let pod = pod.unwrap_or_else(|| PodSandboxMetadata {
                name: label("io.kubernetes.pod.name"),
                uid: label("io.kubernetes.pod.uid"),
                namespace: label("io.kubernetes.pod.namespace"),
            });
            Run {
                name: format!("{}/{}/{}", pod.namespace, pod.name, container.metadata.name),
                pod,
                container,
                is_superseded: false,
            }
        };
        let mut runs = Vec::from_iter(containers.into_iter().map(run));
        // The clock may have been set back between two runs.
        runs.sort_by_cached_key(|run| {
            let container = &run.container;
            (
                run.name.clone(),
                run.pod.uid.clone(),
                container.metadata.attempt,
                container.created_at,
            )
        });
        for index in 1..runs.len() {
            runs[index - 1].is_superseded =
                runs[index - 1].state() == State::Exited && runs[index - 1].is_sibling(&runs[index]);
        }
        Self(runs)
    }

    /// Returns the runs that are listed: the last of each container, and any other that has not exited.
    pub(super) fn current(&self) -> impl Iterator<Item = &Run> {
        self.0.iter().filter(|run| !run.is_superseded)
    }

    pub(super) fn get(&self, id: &str) -> Option<&Run> {
        self.0.iter().find(|run| run.container.id == id)
    }

    /// Returns all runs of the same container, oldest first. `run` may be from an earlier catalog.
    pub(super) fn siblings<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a Run> {
        self.0.iter().filter(|other| other.is_sibling(run))
    }

    /// Returns the runs that have exited before this one, oldest first.
    pub(super) fn earlier<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a Run> {
        let before = self
            .siblings(run)
            .take_while(|other| other.container.id != run.container.id);
        before.filter(|other| other.is_superseded)
    }

    /// Finds a run by a name or else by an ID prefix.
    pub(super) fn find(&self, key: &str) -> Result<&Run, Error> {
        let mut matches = Vec::from_iter(self.current().filter(|run| run.has_name(key)));
        // A pod that was deleted and created again leaves its containers for a while.
        if matches.iter().all(|run| run.name == matches[0].name)
            && let Some(newest) = matches.iter().map(|run| run.container.created_at).max()
        {
            matches.retain(|run| run.container.created_at == newest || run.state() == State::Running);
        }
        if matches.is_empty() && !key.is_empty() {
            matches.extend(self.0.iter().filter(|run| run.container.id.starts_with(key)));
        }
        match matches[..] {
            [] => Err(Error::NotFound(key.to_owned())),
            [only] => Ok(only),
            _ => {
                let describe = |run: &&Run| format!("{} ({:.12})", run.name, run.container.id);
                let mut list = Vec::from_iter(matches.iter().take(MAX_CANDIDATES).map(describe));
                list.extend(
                    (matches.len() > MAX_CANDIDATES).then(|| format!("{} more", matches.len() - MAX_CANDIDATES)),
                );
                let list = qd_os::text::escape_line(&list.join(", "));
                Err(Error::Invalid(format!(
                    "container `{key}` is ambiguous: {list}; use its full name or its ID"
                )))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::messages::ContainerMetadata, *};

    /// Builds a catalog from `ID NAMESPACE POD UID CONTAINER ATTEMPT STATE`, in the order of creation.
    fn catalog(rows: &[&str]) -> Catalog {
        let (mut containers, mut sandboxes) = (Vec::new(), Vec::new());
        for (time, row) in rows.iter().enumerate() {
            let [id, namespace, name, uid, container, attempt, state] =
                Vec::from_iter(row.split(' ').map(str::to_owned)).try_into().unwrap();
            sandboxes.push(PodSandbox {
                id: uid.clone(),
                metadata: PodSandboxMetadata {
                    name,
                    uid: uid.clone(),
                    namespace,
                },
            });
            containers.push(Container {
                id,
                pod_sandbox_id: uid,
                metadata: ContainerMetadata {
                    name: container,
                    attempt: attempt.parse().unwrap(),
                },
                state: if state == "running" { 1 } else { 2 },
                created_at: time as i64,
                ..Container::default()
            });
        }
        containers.reverse();
        Catalog::new(containers, sandboxes)
    }

    fn ids<'a>(runs: impl Iterator<Item = &'a Run>) -> String {
        Vec::from_iter(runs.map(|run| run.container.id.as_str())).join(" ")
    }

    #[test]
    fn only_an_exited_run_with_a_successor_is_hidden() {
        let catalog = catalog(&[
            "a1 shop web u1 app 9 exited",
            "a2 shop web u1 app 10 running",
            "b1 shop web u1 stuck 0 running",
            "b2 shop web u1 stuck 1 running",
            "c1 shop web u0 app 3 exited",
        ]);
        assert_eq!(ids(catalog.current()), "c1 a2 b1 b2");
        assert_eq!(ids(catalog.earlier(catalog.get("a2").unwrap())), "a1");
        assert_eq!(ids(catalog.earlier(catalog.get("b2").unwrap())), "");
    }

    #[test]
    fn names_precede_ids_and_an_ambiguous_one_is_refused() {
        let catalog = catalog(&[
            "a0 shop db u0 postgres 4 exited",
            "a1 shop db u1 postgres 0 exited",
            "a2 shop db u1 postgres 1 running",
            "db1 shop web u2 app 0 running",
            "e1 shop web u2 proxy 0 running",
            "f1 test web u3 app 0 running",
        ]);
        for (key, expected) in [
            ("db", "a2"),
            ("shop/db", "a2"),
            ("shop/db/postgres", "a2"),
            ("a1", "a1"),
            ("web/proxy", "e1"),
            ("test/web", "f1"),
            ("web/app", "ambiguous: shop/web/app (db1), test/web/app (f1)"),
            ("a", "ambiguous"),
            ("postgres", "not found"),
            ("", "not found"),
        ] {
            let found = catalog
                .find(key)
                .map_or_else(|error| error.to_string(), |run| run.container.id.clone());
            assert!(
                found == expected || expected.len() > 2 && found.contains(expected),
                "{key}: {found}"
            );
        }
    }
}
