//! Applies Podman's `policy.json`, as containers-policy.json(5) describes it. No signature is verified, so an image
//! that needs one is refused.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use serde::Deserialize;

use super::{config::canonical_prefix, login::config_home};
use crate::{
    Context, Error, Result, if_exists,
    reference::{LocalReference, Reference, RemoteReference},
};

const REGISTRY_TRANSPORT: &str = "docker";

/// The file. A misspelled key is an error, as in Podman, because it would drop a restriction.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TrustPolicy {
    default: Vec<Requirement>,
    /// The requirements by transport and scope. The empty scope is the transport's default.
    #[serde(default)]
    transports: BTreeMap<String, BTreeMap<String, Vec<Requirement>>>,
}

#[derive(Deserialize)]
struct Requirement {
    #[serde(rename = "type")]
    kind: String,
}

/// Fails unless the user's policy, or else the system's, accepts the image. Without a file, every image is accepted.
pub(crate) fn check_policy(reference: &Reference) -> Result<()> {
    for path in [config_home(), PathBuf::from("/etc")].map(|dir| dir.join("containers/policy.json")) {
        if let Some(text) = if_exists(fs::read_to_string(&path)).context("read", &path)? {
            return check(&text, &path, reference);
        }
    }
    Ok(())
}

fn check(text: &str, path: &Path, reference: &Reference) -> Result<()> {
    let file = path.display();
    let policy: TrustPolicy =
        serde_json::from_str(text).map_err(|error| Error::Invalid(format!("invalid policy {file}: {error}")))?;
    let requirements = policy.requirements(reference);
    if requirements.is_empty() {
        return Err(Error::Invalid(format!(
            "invalid policy {file}: the image's list of requirements is empty"
        )));
    }
    if requirements.iter().any(|requirement| requirement.kind == "reject") {
        return Err(Error::Invalid(format!("rejected by the policy in {file}")));
    }
    let mut kinds = requirements.iter().map(|requirement| &requirement.kind);
    match kinds.find(|kind| *kind != "insecureAcceptAnything") {
        Some(kind) => Err(Error::Invalid(format!(
            "the policy in {file} requires `{kind}`, and verifying signatures is unsupported; pull the image with \
             Podman, and use the archive of `podman save`"
        ))),
        None => Ok(()),
    }
}

impl TrustPolicy {
    /// Returns the requirements of the most specific scope that has the image.
    fn requirements(&self, reference: &Reference) -> Vec<&Requirement> {
        let (transport, scopes) = match reference {
            Reference::Remote(remote) => (REGISTRY_TRANSPORT, remote_scopes(remote)),
            Reference::Local(local) => (local.scheme, local_scopes(local)),
        };
        for scope in scopes.iter().map(String::as_str).chain([""]) {
            // A registry has several spellings, and the requirements under each of them apply.
            let entries = self.transports.get(transport).into_iter().flatten();
            let lists = Vec::from_iter(entries.filter(|(key, _)| canonical_prefix(key) == scope));
            if !lists.is_empty() {
                return lists.into_iter().flat_map(|(_, list)| list).collect();
            }
        }
        self.default.iter().collect()
    }
}

/// Returns the image, its repository, its namespaces, its host, and wildcards for the host's parent domains.
fn remote_scopes(remote: &RemoteReference) -> Vec<String> {
    let repository = format!("{}/{}", remote.host, remote.repository);
    let mut scopes = vec![Reference::Remote(remote.clone()).to_string(), repository.clone()];
    scopes.extend(
        repository
            .rmatch_indices('/')
            .map(|(end, _)| repository[..end].to_owned()),
    );
    let domain = remote.host.split(':').next().unwrap_or_default();
    scopes.extend(
        domain
            .match_indices('.')
            .map(|(start, _)| format!("*{}", &domain[start..])),
    );
    scopes
}

/// Returns the path without symbolic links, and its parents below the root. Docker's archives have no scopes.
fn local_scopes(local: &LocalReference) -> Vec<String> {
    if local.scheme == "docker-archive" {
        return Vec::new();
    }
    let path = local.path.canonicalize().unwrap_or_else(|_| local.path.clone());
    let below_root = path.ancestors().filter(|ancestor| ancestor.parent().is_some());
    below_root.map(|scope| scope.to_string_lossy().into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn verdict(text: &str, image: &str) -> String {
        let result = check(text, Path::new("f"), &Reference::parse(image).unwrap());
        result.map_or_else(|error| error.to_string(), |()| "accepted".to_owned())
    }

    #[test]
    fn the_most_specific_scope_decides() {
        let (accept, reject) = (json!([{"type": "insecureAcceptAnything"}]), json!([{"type": "reject"}]));
        let policy = json!({"default": reject, "transports": {
            "docker": {
                "docker.io/library": accept,
                "docker.io/library/old:1": reject,
                "*.example": accept,
                "Closed.example": reject,
                "signed.example": [{"type": "insecureAcceptAnything"}, {"type": "signedBy", "keyPath": "/key"}],
            },
            "oci": {"/no/images": accept},
            "docker-archive": {"": accept},
        }});
        for (image, expected) in [
            ("redis", "accepted"),
            ("index.docker.io/old:2", "accepted"),
            ("old:1", "rejected"),
            ("library2/redis", "rejected"),
            ("a.b.example:5000/team/app", "accepted"),
            ("closed.EXAMPLE/app", "rejected"),
            ("signed.example/app", "requires `signedBy`"),
            ("oci:/no/images/app:1", "accepted"),
            ("oci:/no/images2", "rejected"),
            ("oci-archive:/no/images/app.tar", "rejected"),
            ("docker-archive:/no/app.tar", "accepted"),
        ] {
            let verdict = verdict(&policy.to_string(), image);
            assert!(verdict.contains(expected), "{image}: {verdict}");
        }
    }

    #[test]
    fn an_invalid_policy_accepts_nothing() {
        for text in [
            "",
            "{}",
            r#"{"default": []}"#,
            r#"{"default": [{"type": "insecureAcceptAnything"}], "transport": {}}"#,
        ] {
            assert!(verdict(text, "redis").starts_with("invalid policy f"), "{text}");
        }
    }
}
