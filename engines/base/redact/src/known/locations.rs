//! Keeps addresses and file names from counting as secrets because of the name of their setting.
//!
//! A gateway may have `auth: http://127.0.0.1:9002`. Masking the parts of that value would remove `127.0.0.1` from every
//! log of the machine, and with it the upstreams that the diagnosis follows.

use std::net::Ipv4Addr;

/// A value that redaction takes for no secret, and after which it goes on searching.
const EMPTY_VALUE: &str = "none ";
/// A longer word in a location may be a key, as in a webhook's URL.
const MAX_WORD_BYTES: usize = 15;
const KEY_FILE_EXTENSIONS: [&str; 6] = [".json", ".pem", ".key", ".crt", ".p12", ".txt"];

/// Returns settings in which no location directly follows a name. A URL's password is still found by its position.
#[must_use]
pub fn detach_locations(settings: &str) -> String {
    let is_delimiter = |character: char| character.is_whitespace() || matches!(character, '"' | '\'');
    let mut detached = String::with_capacity(settings.len());
    for word in settings.split_inclusive(is_delimiter) {
        let value_start = match word.split_once('=') {
            Some((name, _)) if !name.contains("://") => name.len() + 1,
            _ => 0,
        };
        let (name, value) = word.split_at(value_start);
        let is_detached = is_location(value.trim_end_matches(is_delimiter).trim_end_matches([',', ';']));
        detached.extend([name, if is_detached { EMPTY_VALUE } else { "" }, value]);
    }
    detached
}

fn is_location(value: &str) -> bool {
    let has_key = |text: &str| {
        let mut words = text.split(|character: char| !character.is_ascii_alphanumeric());
        words.any(|word| word.len() > MAX_WORD_BYTES)
    };
    if let Some((_, rest)) = value.split_once("://") {
        let has_password = |(userinfo, _): &(&str, &str)| userinfo.contains(':');
        let login = rest.rsplit_once('@').filter(has_password);
        return !has_key(login.map_or(rest, |(_, location)| location));
    }
    let is_plain = value
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte));
    let is_file = KEY_FILE_EXTENSIONS.iter().any(|extension| value.ends_with(extension));
    is_plain && (is_file || is_address(value)) && !has_key(value)
}

/// Returns whether a value is an IPv4 address, or a host with a port. `WORD:1234` may be a user with a password.
fn is_address(value: &str) -> bool {
    match value.split_once(':') {
        Some((host, port)) => port.parse::<u16>().is_ok() && (host.contains('.') || host == "localhost"),
        None => value.parse::<Ipv4Addr>().is_ok(),
    }
}
