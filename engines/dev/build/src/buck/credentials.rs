//! Keeps the user's credentials from a server that only the project names.

use crate::buck::config::{Cell, Origin};

const SECTION: &str = "buck2_re_client";
/// The keys whose values no server receives.
const LOCAL_KEYS: [&str; 3] = ["capabilities", "tls", "tls_ca_certs"];

/// Returns the first key of `[buck2_re_client]` that would give something of the user's to a server that the user has not
/// named. The user names one with `-c`, or in the variable of which an address consists.
pub(crate) fn find_exposed_key(cell: &Cell) -> Option<String> {
    let settings = cell.sections.get(SECTION)?;
    let foreign = settings.iter().filter(|(key, value)| {
        let is_given = cell.origins(SECTION, key).all(|origin| origin == Origin::CommandLine);
        key.ends_with("address") && !is_given && !is_variable(value)
    });
    // A header that is written in .buckconfig.local may go to the servers that this file names.
    let server_origin = foreign.flat_map(|(key, _)| cell.origins(SECTION, key)).min()?;
    let is_exposed = |key: &str, value: &str| {
        if LOCAL_KEYS.contains(&key) {
            return false;
        }
        let is_address = key.ends_with("address");
        let is_private = |origin: Origin| match origin {
            Origin::Project => false,
            Origin::Local => key == "http_headers" && server_origin == Origin::Project,
            Origin::CommandLine => key == "http_headers",
            Origin::Outside => !is_address || cell.origins(SECTION, key).count() > 1,
        };
        let has_variable = value.contains('$') && !(is_address && is_variable(value));
        key == "tls_client_cert" || has_variable || cell.origins(SECTION, key).any(is_private)
    };
    let exposed = settings.iter().find(|(key, value)| is_exposed(key, value));
    exposed.map(|(key, _)| key.clone())
}

/// Returns whether a value is only `$NAME` or `${NAME}`.
fn is_variable(value: &str) -> bool {
    let braced = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    let name = braced.or(value.strip_prefix('$'));
    name.is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::buck::config::Config;

    #[test]
    fn credentials_go_only_to_a_server_that_the_user_names() {
        let (server, header, key) = (
            "address = re.example",
            "http_headers = key:secret",
            Some("http_headers"),
        );
        let variable = "http_headers = key:$KEY";
        for (shared, local, flag, expected) in [
            (&[server, header][..], "", "", None),
            (&[server, "tls_ca_certs = $CA"], "instance_name = main", "", None),
            (&[server, variable], "", "", key),
            (&[variable], server, "", key),
            (&[server], header, "", key),
            (&[server], "", "http_headers=key:secret", key),
            (&[server, "tls_client_cert = /a.pem"], "", "", Some("tls_client_cert")),
            (&[server, "instance_name = ${KEY}"], "", "", Some("instance_name")),
            (&["address = $KEY.example"], "", "", Some("address")),
            (
                &[server, "http_headers = a:$(config login.key)"],
                "<file:../login>",
                "",
                key,
            ),
            (&[server, variable], "", "address=own.example", None),
            (&["cas_address = re.example", variable], "", "address=own.example", key),
            (&["address = ${SERVER}", variable], "", "", None),
            (&[], "address = re.example\nhttp_headers = key:secret", "", None),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let root = directory.path().join("project");
            fs::create_dir(&root).unwrap();
            fs::write(directory.path().join("login"), "[login]\nkey = secret").unwrap();
            fs::write(root.join(".buckconfig"), format!("[{SECTION}]\n{}", shared.join("\n"))).unwrap();
            fs::write(root.join(".buckconfig.local"), format!("[{SECTION}]\n{local}")).unwrap();
            let overrides = Vec::from_iter((!flag.is_empty()).then(|| format!("{SECTION}.{flag}")));
            let config = Config::load(&root, &overrides).unwrap();
            assert_eq!(
                find_exposed_key(config.root()).as_deref(),
                expected,
                "{shared:?} {local} {flag}"
            );
        }
    }
}
