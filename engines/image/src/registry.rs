//! The connection to a registry: trust, credentials and the meaning of its errors.

use std::{
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};

use docker_credential::{CredentialRetrievalError as LookupError, DockerCredential, get_credential_from_reader};
use oci_client::{
    Client, RegistryOperation,
    client::{Certificate, CertificateEncoding, ClientConfig, ClientProtocol, SizedStream},
    errors::{OciDistributionError as ClientError, OciErrorCode},
    manifest::{
        IMAGE_MANIFEST_LIST_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE, OCI_IMAGE_MEDIA_TYPE,
    },
    secrets::RegistryAuth,
};

use crate::{
    Error, PullOptions, Result,
    reference::{Digest, RemoteReference},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const MANIFEST_TYPES: [&str; 4] = [
    OCI_IMAGE_INDEX_MEDIA_TYPE,
    OCI_IMAGE_MEDIA_TYPE,
    IMAGE_MANIFEST_LIST_MEDIA_TYPE,
    IMAGE_MANIFEST_MEDIA_TYPE,
];
/// The user name with which Azure, the main issuer of identity tokens, accepts one as a password.
const IDENTITY_TOKEN_USER: &str = "00000000-0000-0000-0000-000000000000";

/// A login for a registry.
#[derive(Clone)]
pub struct Credentials {
    /// The user name.
    pub username: String,
    /// The password or access token.
    pub password: String,
}

pub(crate) struct Registry {
    client: Client,
    reference: oci_client::Reference,
    auth: RegistryAuth,
    /// Where the credentials came from, or why there are none.
    auth_note: String,
}

impl Registry {
    /// Prepares a client. Blocks while certificates are read and credential helpers run.
    pub(crate) fn new(remote: RemoteReference, options: &PullOptions) -> Result<Self> {
        qd_tls::install_default_provider();
        // oci-client panics without them, even if it has other certificates.
        if qd_tls::roots(None).is_ok_and(|roots| roots.is_empty()) {
            return Err(Error::Invalid(
                "no CA certificates found: install them or set SSL_CERT_FILE".into(),
            ));
        }
        let dirs = [
            "/etc/docker".into(),
            "/etc/containers".into(),
            config_home().join("containers"),
        ];
        let files = dirs
            .iter()
            .flat_map(|dir: &PathBuf| dir.join("certs.d").join(&remote.host).read_dir());
        let files = files.flatten().flatten().map(|entry| entry.path());
        let mut extra_root_certificates = Vec::new();
        for path in files
            .filter(|path| path.extension() == Some("crt".as_ref()))
            .chain(options.ca_file.clone())
        {
            for certificate in qd_tls::read_certificates(&path).map_err(|e| Error::Invalid(e.to_string()))? {
                let (encoding, data) = (CertificateEncoding::Der, certificate.to_vec());
                extra_root_certificates.push(Certificate { encoding, data });
            }
        }
        let config = ClientConfig {
            protocol: if options.plain_http {
                ClientProtocol::Http
            } else {
                ClientProtocol::Https
            },
            extra_root_certificates,
            connect_timeout: Some(CONNECT_TIMEOUT),
            read_timeout: Some(READ_TIMEOUT),
            user_agent: concat!("quarterdeck/", env!("CARGO_PKG_VERSION")),
            ..ClientConfig::default()
        };
        let client =
            Client::try_from(config).map_err(|e| Error::Invalid(format!("cannot set up TLS: {}", cause(&e))))?;
        let (auth, auth_note) = match options.credentials.clone() {
            Some(login) => (
                RegistryAuth::Basic(login.username, login.password),
                "check the credentials".into(),
            ),
            None => find_credentials(&remote),
        };
        let reference = oci_client::Reference::with_tag(remote.host, remote.repository, remote.tag);
        Ok(Self {
            client,
            reference,
            auth,
            auth_note,
        })
    }

    /// Obtains a token. On its own, the client would ignore a failure and continue without one.
    pub(crate) async fn log_in(&self) -> Result<()> {
        let login = self
            .client
            .auth(&self.reference, &self.auth, RegistryOperation::Pull)
            .await;
        login.map(drop).map_err(|e| self.explain(e))
    }

    /// Fetches the manifest with this digest, or the tag's.
    pub(crate) async fn manifest(&self, digest: Option<&Digest>) -> Result<Vec<u8>> {
        let pinned = digest.map(|digest| self.reference.clone_with_digest(digest.as_str().into()));
        let reference = pinned.as_ref().unwrap_or(&self.reference);
        let response = self
            .client
            .pull_manifest_raw(reference, &self.auth, &MANIFEST_TYPES)
            .await;
        response.map(|(body, _)| body.into()).map_err(|e| self.explain(e))
    }

    /// Starts a download. Alternative URLs in a descriptor are never followed.
    pub(crate) async fn blob(&self, digest: &Digest) -> Result<SizedStream> {
        let stream = self.client.pull_blob_stream(&self.reference, digest.as_str()).await;
        stream.map_err(|e| self.explain(e))
    }

    /// Describes an error without its URL, which may be signed.
    fn explain(&self, error: ClientError) -> Error {
        let host = self.reference.registry();
        let denied = || {
            Error::Invalid(format!(
                "access denied by {host}, or the image does not exist; {}",
                self.auth_note
            ))
        };
        match error {
            ClientError::UnauthorizedError { .. } => denied(),
            // The client drops the token service's status, so its text must tell an outage from a wrong password.
            ClientError::AuthenticationFailure(text) => Error::Invalid(format!(
                "cannot get a token for {host}: {:.200}; {}",
                text.trim(),
                self.auth_note
            )),
            ClientError::ServerError { code: 404, .. } => Error::Invalid(format!("not found on {host}")),
            ClientError::ServerError { code, message, .. } => {
                let text = format!(
                    "{host} returned HTTP {code}: {:.200}",
                    message.trim().replace('\n', " ")
                );
                if matches!(code, 408 | 429 | 500..) {
                    Error::Unavailable(text)
                } else {
                    Error::Invalid(text)
                }
            }
            ClientError::RegistryError { envelope, .. } => match envelope.errors.first().map(|e| (&e.code, &e.message))
            {
                Some((OciErrorCode::Denied | OciErrorCode::Unauthorized, _)) => denied(),
                Some((OciErrorCode::ManifestUnknown | OciErrorCode::NameUnknown | OciErrorCode::BlobUnknown, text)) => {
                    Error::Invalid(format!("not found on {host}: {text:.200}"))
                }
                Some((OciErrorCode::Toomanyrequests, text)) => Error::Unavailable(format!("{host}: {text:.200}")),
                _ => Error::Invalid(format!("{host}: {:.200}", envelope.to_string())),
            },
            ClientError::RequestError(error) => match cause(&error) {
                cause if cause.contains("corrupt message") => {
                    Error::Invalid(format!("{host} does not use TLS; --plain-http allows unencrypted HTTP"))
                }
                cause if cause.contains("certificate") => Error::Invalid(format!(
                    "cannot trust {host}: {cause}; a private CA belongs in /etc/containers/certs.d/{host}/ca.crt"
                )),
                cause => Error::Unavailable(format!("cannot connect to {host}: {cause}")),
            },
            other => Error::Invalid(other.to_string()),
        }
    }
}

/// Returns the message of the innermost error.
pub(crate) fn cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name)
        .filter(|value| !value.is_empty())
        .map(PathBuf::from)
}

fn in_home(name: &str) -> PathBuf {
    std::env::home_dir().unwrap_or("/".into()).join(name)
}

fn config_home() -> PathBuf {
    variable("XDG_CONFIG_HOME").unwrap_or_else(|| in_home(".config"))
}

/// Searches Podman's files and then Docker's. A broken file or helper must not prevent anonymous pulls.
fn find_credentials(remote: &RemoteReference) -> (RegistryAuth, String) {
    let runtime_dir = variable("XDG_RUNTIME_DIR").map(|dir| dir.join("containers"));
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
            RegistryAuth::Basic(username, password),
            format!("the credentials are from {}", path.display()),
        );
    }
    (RegistryAuth::Anonymous, note)
}
