//! The `auth` table of sinks to AWS.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use qd_pipeline_config::Node;
use qd_pipeline_model::BuildError;
use serde::Deserialize;

/// The source of credentials: configured keys, a profile in a file, or the environment (variables, a web identity, or
/// the container's or instance's role). Assuming a role is not supported.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct AwsAuth {
    access_key_id: Option<String>,
    secret_access_key: Option<String>,
    session_token: Option<String>,
    assume_role: Option<String>,
    external_id: Option<String>,
    session_name: Option<String>,
    region: Option<String>,
    credentials_file: Option<PathBuf>,
    profile: Option<String>,
    /// Accepted but ignored: the credential provider's own timeouts apply.
    load_timeout_secs: Option<u64>,
    /// Accepted but ignored: fixed limits apply to the instance metadata service.
    imds: Option<Node>,
}

impl fmt::Debug for AwsAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AwsAuth(…)")
    }
}

/// Where the keys of a request come from.
#[derive(Clone)]
pub(super) enum Credentials {
    Fixed(Arc<AwsCredential>),
    /// A file that is read for each request, since short-lived keys in it are renewed.
    File {
        path: PathBuf,
        profile: String,
    },
    Provided(AwsCredentialProvider),
}

impl Credentials {
    /// Returns the current credentials.
    pub(super) async fn get(&self) -> Result<Arc<AwsCredential>, String> {
        match self {
            Credentials::Fixed(c) => Ok(c.clone()),
            Credentials::File { path, profile } => {
                let (path, profile) = (path.clone(), profile.clone());
                let read = tokio::task::spawn_blocking(move || read_profile(&path, &profile)).await;
                read.map_err(|e| e.to_string())?.map(Arc::new).map_err(|e| e.message)
            }
            Credentials::Provided(p) => p
                .get_credential()
                .await
                .map_err(|e| format!("cannot load credentials: {e}")),
        }
    }
}

impl AwsAuth {
    /// Returns `auth.region`.
    pub(super) fn region(&self) -> Option<&str> {
        self.region.as_deref()
    }

    /// Resolves the source of credentials. Fails if they are missing, unreadable or unsupported.
    pub(super) fn credentials(&self, bucket: &str, region: &str) -> Result<Credentials, BuildError> {
        let refused = [
            ("assume_role", self.assume_role.is_some()),
            ("external_id", self.external_id.is_some()),
            ("session_name", self.session_name.is_some()),
        ];
        if let Some((key, _)) = refused.iter().find(|r| r.1) {
            return Err(BuildError::at(
                &format!("auth.{key}"),
                format!(
                    "`{key}` is not supported; configure the role's keys directly, or run in an environment that has the role"
                ),
            ));
        }
        if let (Some(key_id), Some(secret_key)) = (&self.access_key_id, &self.secret_access_key) {
            return Ok(Credentials::Fixed(Arc::new(AwsCredential {
                key_id: key_id.clone(),
                secret_key: secret_key.clone(),
                token: self.session_token.clone(),
            })));
        }
        if self.access_key_id.is_some() || self.secret_access_key.is_some() {
            return Err(BuildError::at(
                "auth",
                "`access_key_id` and `secret_access_key` must be set together",
            ));
        }
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let profile = self
            .profile
            .clone()
            .or_else(|| variable("AWS_PROFILE"))
            .unwrap_or_else(|| "default".to_owned());
        if let Some(path) = self.credentials_file.clone() {
            return read_profile(&path, &profile).map(|_| Credentials::File { path, profile });
        }
        // As in AWS's tools, the shared file comes after keys in the environment, unless a profile is chosen.
        let shared = variable("AWS_SHARED_CREDENTIALS_FILE").or_else(|| Some(variable("HOME")? + "/.aws/credentials"));
        if let Some(path) = shared.map(PathBuf::from)
            && (self.profile.is_some() || variable("AWS_ACCESS_KEY_ID").is_none())
            && read_profile(&path, &profile).is_ok()
        {
            return Ok(Credentials::File { path, profile });
        }
        crate::tls::install_default_provider();
        let store = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_region(region)
            .build()
            .map_err(|e| BuildError::at("auth", format!("cannot use credentials from the environment: {e}")))?;
        Ok(Credentials::Provided(store.credentials().clone()))
    }
}

fn read_profile(path: &Path, profile: &str) -> Result<AwsCredential, BuildError> {
    let name = path.display();
    let text = std::fs::read_to_string(path)
        .map_err(|e| BuildError::at("auth.credentials_file", format!("cannot read `{name}`: {e}")))?;
    profile_of(&text, profile).ok_or_else(|| {
        BuildError::at(
            "auth.profile",
            format!("`{name}` has no keys for the profile `{profile}`"),
        )
    })
}

/// Parses a profile from an AWS credentials file.
fn profile_of(text: &str, profile: &str) -> Option<AwsCredential> {
    let mut inside = false;
    let (mut key_id, mut secret_key, mut token) = (None, None, None);
    for line in text.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix('[').and_then(|l| l.strip_suffix(']')) {
            let name = name.trim();
            inside = name == profile || name.strip_prefix("profile ").map(str::trim) == Some(profile);
        } else if let (true, Some((key, value))) = (inside, line.split_once('=')) {
            let value = Some(value.trim().to_owned());
            match key.trim() {
                "aws_access_key_id" => key_id = value,
                "aws_secret_access_key" => secret_key = value,
                "aws_session_token" => token = value,
                _ => {}
            }
        }
    }
    Some(AwsCredential {
        key_id: key_id?,
        secret_key: secret_key?,
        token,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_found_in_a_file() {
        let text = "[default]\naws_access_key_id = a\naws_secret_access_key=b\n[profile x]\n# none\naws_access_key_id=c\n\
                    aws_secret_access_key = d=\naws_session_token=e\n[y]\naws_access_key_id=f\n";
        let c = profile_of(text, "x").unwrap();
        assert_eq!(
            (c.key_id.as_str(), c.secret_key.as_str(), c.token.as_deref()),
            ("c", "d=", Some("e"))
        );
        assert_eq!(profile_of(text, "default").unwrap().key_id, "a");
        assert!(profile_of(text, "y").is_none());
    }
}
