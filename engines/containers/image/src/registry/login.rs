//! The logins that Podman and Docker have stored.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use qd_os::xdg;
use serde_json::Value;

use super::Credentials;
use crate::{
    Context, Error, Result,
    reference::{DOCKER_HUB, RemoteReference, canonical_host},
};

/// The key under which Docker stores the login of Docker Hub.
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";
/// The user name with which Azure, the main issuer of identity tokens, accepts one as a password.
const IDENTITY_TOKEN_USER: &str = "00000000-0000-0000-0000-000000000000";
/// The user name with which a credential helper marks an identity token.
const HELPER_TOKEN_USER: &str = "<token>";
const CONFIG_VARIABLE: &str = "DOCKER_AUTH_CONFIG";

/// A secret for one registry.
pub(super) enum Login {
    Password(Credentials),
    /// An OAuth 2 refresh token, which the token service exchanges for an access token.
    IdentityToken(String),
    /// An access token for the registry itself.
    RegistryToken(String),
}

impl Login {
    fn from_password(username: &str, password: &str) -> Self {
        let (username, password) = (username.to_owned(), password.to_owned());
        Self::Password(Credentials { username, password })
    }

    /// Returns the value for HTTP's Basic scheme.
    pub(super) fn to_basic(&self) -> Option<String> {
        let pair = match self {
            Self::Password(login) => format!("{}:{}", login.username, login.password),
            Self::IdentityToken(token) => format!("{IDENTITY_TOKEN_USER}:{token}"),
            Self::RegistryToken(_) => return None,
        };
        Some(BASE64_STANDARD.encode(pair))
    }
}

/// The program whose rules apply to a file.
#[derive(Clone, Copy, PartialEq)]
enum Format {
    /// Logins may be limited to a namespace or repository.
    Podman,
    Docker,
}

pub(super) fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name)
        .filter(|value| !value.is_empty())
        .map(PathBuf::from)
}

pub(super) fn config_home() -> PathBuf {
    xdg::CONFIG.find_or_home().unwrap_or_else(|| xdg::CONFIG.below("/"))
}

/// Returns the name, format and text of each configuration that can be read, in order of precedence.
fn configurations() -> Vec<(String, Format, Vec<u8>)> {
    let runtime_dir = xdg::runtime_dir().map(|dir| dir.join("containers"));
    let runtime_dir = runtime_dir.unwrap_or(format!("/run/containers/{}", rustix::process::getuid().as_raw()).into());
    let podman = [runtime_dir, config_home().join("containers")].map(|dir| dir.join("auth.json"));
    let docker =
        variable("DOCKER_CONFIG").unwrap_or_else(|| std::env::home_dir().unwrap_or("/".into()).join(".docker"));
    let read = |path: &Path, format| Some((path.display().to_string(), format, fs::read(path).ok()?));
    let podman = variable("REGISTRY_AUTH_FILE").into_iter().chain(podman);
    let mut found = Vec::from_iter(podman.filter_map(|path| read(&path, Format::Podman)));
    let inline = std::env::var(CONFIG_VARIABLE).ok();
    found.extend(inline.map(|text| (format!("${CONFIG_VARIABLE}"), Format::Docker, text.into_bytes())));
    found.extend(read(&docker.join("config.json"), Format::Docker));
    found
}

/// Returns the login for a repository, and a note on its origin or on why there is none.
///
/// A broken file or helper must not prevent anonymous pulls, so it only adds to the note.
pub(super) fn find_login(remote: &RemoteReference) -> (Option<Login>, String) {
    let mut notes = Vec::new();
    for (name, format, text) in configurations() {
        if text.trim_ascii().is_empty() {
            continue;
        }
        // Parsing into `Value` keeps the file's secrets out of the error.
        let found = serde_json::from_slice(&text).map_err(|error| Error::Invalid(format!("invalid JSON: {error}")));
        match found.and_then(|config| select(&config, format, remote, &run_helper, &mut notes)) {
            Ok(Some((login, helper))) => {
                let origin = helper.map_or(name.clone(), |helper| format!("{helper}, which {name} names"));
                notes.push(format!("the credentials are from {origin}"));
                return (Some(login), notes.join("; "));
            }
            Ok(None) => {}
            Err(error) => notes.push(format!("cannot use {name}: {error}")),
        }
    }
    notes.push(format!(
        "log in with `docker login {0}` or `podman login {0}`",
        remote.host
    ));
    (None, notes.join("; "))
}

fn non_empty(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

/// Chooses from one configuration: `credHelpers`, else `credsStore`, else `auths`. Also returns the helper's program.
fn select(
    config: &Value,
    format: Format,
    remote: &RemoteReference,
    run_helper: &dyn Fn(&str, &str) -> Result<Option<Login>>,
    notes: &mut Vec<String>,
) -> Result<Option<(Login, Option<String>)>> {
    let server = match remote.host.as_str() {
        DOCKER_HUB if format == Format::Docker => DOCKER_HUB_KEY,
        host => host,
    };
    let entry = find_entry(&config["auths"], format, remote, server).map_or(Ok(None), parse_entry);
    // Podman writes to `auths` even if the file has a `credsStore`.
    let prefers_entry = format == Format::Podman && matches!(entry, Ok(Some(_)));
    let store = config.get("credsStore").filter(|_| !prefers_entry);
    // An empty name in `credHelpers` selects `auths`.
    if let Some(helper) = config["credHelpers"].get(server).or(store).and_then(non_empty) {
        let program = format!("docker-credential-{helper}");
        match run_helper(&program, server) {
            Ok(Some(login)) => return Ok(Some((login, Some(program)))),
            Ok(None) => {
                notes.push(format!("{program} has no login for {server}"));
                return Ok(None);
            }
            // Docker also continues with the entry in the file.
            Err(error) => notes.push(error.to_string()),
        }
    }
    Ok(entry?.map(|login| (login, None)))
}

/// Returns the member of `auths` for a repository. An exact key wins over one that is written as a URL.
fn find_entry<'a>(auths: &'a Value, format: Format, remote: &RemoteReference, server: &str) -> Option<&'a Value> {
    let name = format!("{}/{}", remote.host, remote.repository);
    let exact = match format {
        Format::Podman => Path::new(&name).ancestors().find_map(|key| auths.get(key.to_str()?)),
        Format::Docker => auths.get(server),
    };
    let has_host = |key: &str| {
        let rest = key.split_once("://").map(|(_, rest)| rest);
        let host = match rest.or((format == Format::Docker).then_some(key)) {
            Some(rest) => rest.split('/').next().unwrap_or_default(),
            None => key,
        };
        canonical_host(host) == remote.host
    };
    exact.or_else(|| Some(auths.as_object()?.iter().find(|(key, _)| has_host(key))?.1))
}

fn parse_entry(entry: &Value) -> Result<Option<Login>> {
    let field = |name: &str| non_empty(&entry[name]);
    if let Some(token) = field("registrytoken") {
        return Ok(Some(Login::RegistryToken(token.into())));
    }
    if let Some(token) = field("identitytoken") {
        return Ok(Some(Login::IdentityToken(token.into())));
    }
    let Some(encoded) = field("auth") else {
        let pair = field("username").zip(field("password"));
        return Ok(pair.map(|(username, password)| Login::from_password(username, password)));
    };
    // `base64` wraps a long value, and Go's decoder skips the line breaks.
    let decoded = BASE64_STANDARD.decode(encoded.replace(['\r', '\n'], "")).ok();
    let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
    let pair = decoded.as_deref().and_then(|pair| pair.split_once(':'));
    let (username, password) =
        pair.ok_or_else(|| Error::Invalid("invalid `auth`: expected USER:PASSWORD in base64".into()))?;
    Ok(Some(Login::from_password(username, password.trim_matches('\0'))))
}

/// Runs `PROGRAM get`. Errors omit its output, which may be secret.
fn run_helper(program: &str, server: &str) -> Result<Option<Login>> {
    let run = || -> io::Result<_> {
        let mut command = Command::new(program);
        command.arg("get").stdin(Stdio::piped());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        // A helper may exit without reading.
        let _ = child.stdin.take().map(|mut input| input.write_all(server.as_bytes()));
        child.wait_with_output()
    };
    let output = run().context("run the credential helper", Path::new(program))?;
    let failure = |reason: &str| Error::Invalid(format!("the credential helper {program} {reason}"));
    if !output.status.success() {
        if String::from_utf8_lossy(&output.stdout).contains("credentials not found") {
            return Ok(None);
        }
        return Err(failure(&format!(
            "failed ({}); `echo {server} | {program} get` shows why",
            output.status
        )));
    }
    let response: Value = serde_json::from_slice(&output.stdout).map_err(|_| failure("returned invalid JSON"))?;
    let field = |name: &str| {
        let mut members = response.as_object()?.iter();
        non_empty(members.find(|(key, _)| key.eq_ignore_ascii_case(name))?.1)
    };
    Ok(field("Secret").map(|secret| match field("Username") {
        Some(HELPER_TOKEN_USER) => Login::IdentityToken(secret.into()),
        username => Login::from_password(username.unwrap_or_default(), secret),
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::reference::Reference;

    fn entry(password: &str) -> Value {
        json!({"auth": BASE64_STANDARD.encode(format!("user:{password}"))})
    }

    /// Returns the chosen secret. That of a working helper is its name and the server that it received.
    fn choose(config: &Value, format: Format, image: &str) -> Option<String> {
        let Reference::Remote(remote) = Reference::parse(image).unwrap() else {
            panic!("{image} is local");
        };
        let helper = |program: &str, server: &str| match program.trim_start_matches("docker-credential-") {
            "empty" => Ok(None),
            "broken" => Err(Error::Invalid("broken".into())),
            name => Ok(Some(Login::from_password("user", &format!("{name} {server}")))),
        };
        let (login, _) = select(config, format, &remote, &helper, &mut Vec::new()).unwrap()?;
        Some(match login {
            Login::Password(login) => login.password,
            Login::IdentityToken(token) => format!("identity {token}"),
            Login::RegistryToken(token) => format!("registry {token}"),
        })
    }

    #[test]
    fn helpers_come_before_the_store_and_the_store_before_entries() {
        for (helpers, store, expected) in [
            (json!({"r.example": "own"}), "store", Some("own r.example")),
            (json!({"other.example": "own"}), "store", Some("store r.example")),
            (json!({"r.example": ""}), "store", Some("file")),
            (json!(null), "", Some("file")),
            (json!(null), "empty", None),
            (json!(null), "broken", Some("file")),
        ] {
            let config = json!({"auths": {"r.example": entry("file")}, "credHelpers": helpers, "credsStore": store});
            let chosen = choose(&config, Format::Docker, "r.example/app");
            assert_eq!(chosen.as_deref(), expected, "{config}");
        }
    }

    #[test]
    fn keys_match_only_their_own_host() {
        for (key, format, image, is_match) in [
            (DOCKER_HUB_KEY, Format::Docker, "alpine", true),
            (DOCKER_HUB_KEY, Format::Podman, "alpine", true),
            ("docker.io", Format::Docker, "alpine", true),
            (DOCKER_HUB_KEY, Format::Docker, "r.example/app", false),
            ("http://R.example:5000/v2/", Format::Docker, "r.example:5000/app", true),
            ("r.example", Format::Docker, "r.example:5000/app", false),
            ("r.example.org", Format::Docker, "r.example/app", false),
            ("r.example/team", Format::Podman, "r.example/team/app", true),
            ("r.example/team", Format::Podman, "r.example/teams/app", false),
        ] {
            let config = json!({"auths": {key: entry("x")}});
            assert_eq!(choose(&config, format, image).is_some(), is_match, "{key} {image}");
        }
        let config = json!({"credHelpers": {DOCKER_HUB_KEY: "hub"}});
        let chosen = choose(&config, Format::Docker, "alpine");
        assert_eq!(chosen.unwrap(), format!("hub {DOCKER_HUB_KEY}"));
    }

    #[test]
    fn tokens_win_over_passwords() {
        for (entry, expected) in [
            (json!({"auth": "dTpw", "identitytoken": "t"}), Some("identity t")),
            (json!({"auth": "dTpw", "registrytoken": "t"}), Some("registry t")),
            (json!({"auth": "dTpw\nOnE=", "identitytoken": ""}), Some("p:q")),
            (json!({"username": "u", "password": "p"}), Some("p")),
            (json!({"auth": ""}), None),
        ] {
            let config = json!({"auths": {"r.example": entry}});
            assert_eq!(choose(&config, Format::Docker, "r.example/app").as_deref(), expected);
        }
    }
}
