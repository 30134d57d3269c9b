//! The logins that Podman and Docker have stored.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use docker_credential::{CredentialRetrievalError as LookupError, DockerCredential, get_credential_from_reader};
use qd_os::xdg;

use super::Credentials;
use crate::reference::RemoteReference;

/// The user name with which Azure, the main issuer of identity tokens, accepts one as a password.
const IDENTITY_TOKEN_USER: &str = "00000000-0000-0000-0000-000000000000";

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name)
        .filter(|value| !value.is_empty())
        .map(PathBuf::from)
}

fn in_home(name: &str) -> PathBuf {
    std::env::home_dir().unwrap_or("/".into()).join(name)
}

pub(super) fn config_home() -> PathBuf {
    xdg::CONFIG.find_or_home().unwrap_or_else(|| xdg::CONFIG.below("/"))
}

/// Searches Podman's files and then Docker's. A broken file or helper must not prevent anonymous pulls.
pub(super) fn find_credentials(remote: &RemoteReference) -> (Option<Credentials>, String) {
    let runtime_dir = xdg::runtime_dir().map(|dir| dir.join("containers"));
    let runtime_dir = runtime_dir.unwrap_or(format!("/run/containers/{}", rustix::process::getuid().as_raw()).into());
    let podman = [runtime_dir, config_home().join("containers")].map(|dir| dir.join("auth.json"));
    let docker = variable("DOCKER_CONFIG")
        .unwrap_or_else(|| in_home(".docker"))
        .join("config.json");
    // Podman may have a login for a repository or any prefix of it. Docker stores that of Docker Hub under a URL.
    let name = format!("{}/{}", remote.host, remote.repository);
    let prefixes = Path::new(&name)
        .ancestors()
        .filter_map(Path::to_str)
        .filter(|key| !key.is_empty());
    let podman = variable("REGISTRY_AUTH_FILE").into_iter().chain(podman);
    let podman = podman.flat_map(|path| prefixes.clone().map(move |key| (path.clone(), key)));
    let docker_key = if remote.host == "docker.io" {
        "https://index.docker.io/v1/"
    } else {
        &remote.host
    };
    let mut note = format!("log in with `docker login {0}` or `podman login {0}`", remote.host);
    for (path, key) in podman.chain([(docker, docker_key)]) {
        let Ok(file) = File::open(&path) else { continue };
        let (username, password) = match get_credential_from_reader(std::io::BufReader::new(file), key) {
            Ok(DockerCredential::UsernamePassword(username, password)) => (username, password),
            Ok(DockerCredential::IdentityToken(token)) => (IDENTITY_TOKEN_USER.into(), token),
            Err(LookupError::NoCredentialConfigured) => continue,
            Err(LookupError::HelperFailure { stdout, .. }) if stdout.contains("credentials not found") => continue,
            Err(error) => {
                // Further lines hold a helper's output, which may be secret.
                let reason = error.to_string();
                let reason = reason.lines().next().unwrap_or_default().trim_end_matches(':');
                note = format!("cannot use {}: {reason}", path.display());
                continue;
            }
        };
        return (
            Some(Credentials { username, password }),
            format!("the credentials are from {}", path.display()),
        );
    }
    (None, note)
}
