//! The pane and the commands for Redis and Valkey.

pub(crate) mod cli;
mod describe;
pub(crate) mod pane;
mod patterns;
mod tables;

use std::{path::Path, process::ExitCode};

use qd_command::EarlyCommand;
use qd_kv_external::redis::{Address, Config, Error, TlsConfig};

const PROGRAM: &str = "redis";
const MAX_PASSWORD_BYTES: usize = 64 << 10;

/// The root worker's command. It reads no option and no configuration.
pub(crate) const WORKER: EarlyCommand = EarlyCommand::new(|| {
    let is_named = std::env::args_os().skip(1).eq([qd_root::Worker::Redis.subcommand()]);
    is_named.then(|| ExitCode::from(u8::from(qd_kv_external::redis::serve_root_worker().is_err())))
});

/// Returns the TLS settings in a pane's options. Relative paths start at `base`.
fn tls_config(option: &dyn Fn(&str) -> Option<String>, base: &Path) -> TlsConfig {
    let mut tls = TlsConfig::default();
    [tls.ca, tls.cert, tls.key] =
        ["ca", "cert", "key"].map(|name| Some(base.join(qd_os::path::expand(&option(name)?))));
    tls.server_name = option("server-name");
    tls
}

/// Completes a configuration from a pane's options, into which the flags are converted too, and from the environment.
///
/// With the option `anonymous`, only a password that the options name is used.
fn configure(mut config: Config, option: &dyn Fn(&str) -> Option<String>, base: &Path) -> Result<Config, Error> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let implicit = |name: &str| variable(name).filter(|_| option("anonymous").is_none());
    let unreadable = |cause| Error::Invalid(format!("cannot read the password: {cause}"));
    let password = if let Some(file) = option("password-file") {
        let text = qd_os::input::read_text(base.join(&file), MAX_PASSWORD_BYTES);
        Some(
            text.map_err(|error| unreadable(format!("{file}: {error}")))?
                .trim_end_matches(['\r', '\n'])
                .to_owned(),
        )
    } else if let Some(name) = option("password-env") {
        Some(variable(&name).ok_or_else(|| unreadable(format!("`{name}` is not set")))?)
    } else {
        implicit("REDISCLI_AUTH").or_else(|| implicit("VALKEYCLI_AUTH"))
    };
    config.login.password = config.login.password.or(password);
    config.login.user = option("user").or(config.login.user);
    config.sentinel_login.password = implicit("QD_SENTINEL_AUTH");
    config.master = option("master");
    for text in option("send-login-to").iter().flat_map(|list| list.split(',')) {
        // The text may be a URL with a password, so it is not repeated.
        let invalid = || Error::Invalid("invalid `send-login-to` value: expected HOST:PORT,…".to_owned());
        config
            .send_login_to
            .push(Address::parse_tcp(text.trim()).ok_or_else(invalid)?);
    }
    if let Some(db) = option("db") {
        config.db = db
            .parse()
            .map_err(|_| Error::Invalid(format!("invalid `db` value `{db}`: expected a number")))?;
    }
    if let Address::Unix(path) = &mut config.address {
        *path = base.join(&*path).components().collect();
    }
    config.tls = Some(tls_config(option, base))
        .filter(|tls| *tls != TlsConfig::default())
        .or(config.tls);
    Ok(config)
}
