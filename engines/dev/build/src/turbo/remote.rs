//! The settings of the remote cache.

use std::time::Duration;

use serde::Deserialize;

use crate::turbo::{Environment, Error, RemoteCacheSettings, Repository, env::variable, source::Source};

/// The shortest signature key, in bytes, under the future flag `longerSignatureKey`.
const MIN_KEY_BYTES: usize = 32;
/// The keys of `.turbo/config.json` that are read. turbo also writes them in lower case.
const LOCAL_KEYS: [&str; 7] = [
    "apiUrl",
    "enabled",
    "signature",
    "teamId",
    "teamSlug",
    "timeout",
    "token",
];
/// Its keys that change neither a task's result nor where it is stored. Any other key is an error.
const IGNORED_LOCAL_KEYS: [&str; 8] = [
    "allowNoPackageManager",
    "daemon",
    "loginUrl",
    "noUpdateNotifier",
    "preflight",
    "spacesId",
    "ui",
    "uploadTimeout",
];
const LOCAL_FILE: &str = ".turbo/config.json";

/// The `remoteCache` block of turbo.json.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RemoteCacheConfig {
    api_url: Option<String>,
    enabled: Option<bool>,
    login_url: Option<String>,
    preflight: Option<bool>,
    signature: Option<bool>,
    team_id: Option<String>,
    team_slug: Option<String>,
    timeout: Option<u64>,
    upload_timeout: Option<u64>,
}

impl Repository {
    /// Returns the settings of the remote cache. Put command-line values into `env` first, as `TURBO_API` and so on.
    pub fn remote_cache(&self, env: &Environment) -> Result<RemoteCacheSettings, Error> {
        let config = &self.config.remote_cache;
        let local = Source::read(&self.root, LOCAL_FILE)?.filter(|source| !source.text.trim().is_empty());
        let local = local.map(|source| source.parse_json()).transpose()?.unwrap_or_default();
        let local_text = |key: &str| {
            let mut entries = local.as_object().into_iter().flatten();
            entries.find(|(name, _)| name.eq_ignore_ascii_case(key))?.1.as_str()
        };
        let setting = |name: &str, key: &str, shared: &Option<String>| {
            let value = variable(env, name).or(local_text(key)).or(shared.as_deref());
            value.filter(|text| !text.is_empty()).map(str::to_owned)
        };
        let seconds = |name: &str, shared: Option<u64>| {
            let given = variable(env, name).map(str::parse).transpose();
            let given = given.map_err(|_| Error::new(format!("invalid {name}: expected whole seconds")))?;
            Ok::<_, Error>(given.or(shared).map(Duration::from_secs))
        };
        let requested = match variable(env, "TURBO_SIGNATURE") {
            Some("true" | "1") => Some(true),
            Some("false" | "0") => Some(false),
            Some(_) => return Err(Error::new("invalid TURBO_SIGNATURE: expected true, 1, false or 0")),
            None => None,
        };
        let is_signed = requested.or(config.signature).or(local["signature"].as_bool()) == Some(true);
        let key = variable(env, "TURBO_REMOTE_CACHE_SIGNATURE_KEY").filter(|_| is_signed);
        let mut settings = RemoteCacheSettings {
            url: setting("TURBO_API", "apiUrl", &config.api_url),
            token: setting("TURBO_TOKEN", "token", &None),
            team_slug: setting("TURBO_TEAM", "teamSlug", &config.team_slug),
            team_id: setting("TURBO_TEAMID", "teamId", &config.team_id),
            signature_key: key.map(Vec::from),
            timeout: seconds(
                "TURBO_REMOTE_CACHE_TIMEOUT",
                local["timeout"].as_u64().or(config.timeout),
            )?,
            warnings: Vec::new(),
        };
        for (key, _) in local
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(_, value)| !value.is_null())
        {
            let is_in = |keys: &[&str]| keys.iter().any(|known| known.eq_ignore_ascii_case(key));
            if is_in(&IGNORED_LOCAL_KEYS) {
                let warning = format!("{LOCAL_FILE}: `{key}` is unsupported and has no effect");
                settings.warnings.push(warning);
            } else if !is_in(&LOCAL_KEYS) {
                let fix = "set it in turbo.json, or with its flag or variable";
                return Err(Error::new(format!("{LOCAL_FILE}: `{key}` is unsupported: {fix}")));
            }
        }
        let is_chosen = variable(env, "TURBO_API").is_some();
        let is_enabled = config.enabled != Some(false) && local["enabled"] != false;
        let has_token = settings.token.is_some();
        if !is_chosen {
            // Any file of the project can come from its repository, so its server gets only the token beside it.
            let own_token = local_text("apiUrl").and(local_text("token"));
            settings.token = own_token.filter(|token| !token.is_empty()).map(str::to_owned);
        }
        let min_key_bytes = if self.config.flags.contains_key("longerSignatureKey") {
            MIN_KEY_BYTES
        } else {
            1
        };
        let mut warn = |text: String| settings.warnings.push(format!("remote cache: {text}"));
        match settings.url.take() {
            _ if !is_enabled || !is_chosen && !has_token => {}
            None => warn("not used, because there is no default server; set TURBO_API".into()),
            Some(url) if !is_chosen && settings.token.is_none() => warn(format!(
                "not used, because only the repository names {:?}; set TURBO_API to send it your token",
                host(&url)
            )),
            Some(_) if is_signed && key.map_or(0, str::len) < min_key_bytes => {
                warn("not used, because TURBO_REMOTE_CACHE_SIGNATURE_KEY is missing or too short".into());
            }
            Some(url) => {
                if config.preflight == Some(true) {
                    warn("`preflight` is unsupported and has no effect".into());
                }
                if config.login_url.is_some() {
                    warn("`loginUrl` is unsupported and has no effect".into());
                }
                if config.upload_timeout.is_some() {
                    warn("`uploadTimeout` is unsupported and has no effect; `timeout` also applies to uploads".into());
                }
                settings.url = Some(url);
            }
        }
        Ok(settings)
    }
}

/// Returns a URL's host and port, without its credentials.
fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '\\', '?', '#']).next().unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default()
}
