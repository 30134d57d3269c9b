//! Turns Ansible's variables of a connection into a destination.

use std::collections::BTreeSet;

use qd_ssh::Destination;

use super::{
    config::{Defaults, Setting, is_false},
    ini::words,
    inventory::Variables,
};

/// The options of ssh that an inventory may set. They choose the way to the host, or restrict the login.
const APPLIED_OPTIONS: &[&str] = &[
    "addressfamily",
    "batchmode",
    "bindaddress",
    "bindinterface",
    "certificatefile",
    "ciphers",
    "connectionattempts",
    "connecttimeout",
    "gssapiauthentication",
    "hostkeyalgorithms",
    "hostkeyalias",
    "hostname",
    "identitiesonly",
    "identityagent",
    "identityfile",
    "kbdinteractiveauthentication",
    "kexalgorithms",
    "macs",
    "passwordauthentication",
    "port",
    "preferredauthentications",
    "proxycommand",
    "proxyjump",
    "pubkeyacceptedalgorithms",
    "pubkeyacceptedkeytypes",
    "pubkeyauthentication",
    "user",
];

/// The options and flags without which the same login is at least as safe: they only forward or tune something.
const SKIPPED_OPTIONS: &[&str] = &[
    "-a",
    "-q",
    "-t",
    "-tt",
    "-v",
    "-x",
    "addkeystoagent",
    "compression",
    "forwardagent",
    "forwardx11",
    "gssapidelegatecredentials",
    "ipqos",
    "loglevel",
    "requesttty",
    "serveralivecountmax",
    "serveraliveinterval",
    "tcpkeepalive",
];

/// The treatment of one of ssh's options in an inventory.
enum OptionUse {
    Applied,
    Skipped,
    Refused,
}

/// Classifies an option. A check of host keys may be tightened, and is never weakened.
fn classify(key: &str, value: &str) -> OptionUse {
    let value = value.trim_matches(['=', ' ', '\t', '"']).to_lowercase();
    let is_on = ["yes", "true"].contains(&value.as_str());
    match key.to_lowercase().as_str() {
        _ if value.contains('\n') => OptionUse::Refused,
        "stricthostkeychecking" | "checkhostip" if is_on => OptionUse::Applied,
        "stricthostkeychecking" | "checkhostip" => OptionUse::Skipped,
        "userknownhostsfile" | "globalknownhostsfile" => match value.as_str() {
            "/dev/null" | "none" => OptionUse::Skipped,
            _ => OptionUse::Applied,
        },
        key if APPLIED_OPTIONS.contains(&key) => OptionUse::Applied,
        key if SKIPPED_OPTIONS.contains(&key) => OptionUse::Skipped,
        _ => OptionUse::Refused,
    }
}

/// The variables that change how Ansible logs in or gains privileges, and that qd does not apply.
const IGNORED_VARIABLES: [&str; 9] = [
    "ansible_become",
    "ansible_become_method",
    "ansible_become_pass",
    "ansible_become_password",
    "ansible_password",
    "ansible_ssh_pass",
    "ansible_ssh_password",
    "ansible_ssh_retries",
    "ansible_ssh_timeout",
];

/// Returns the last of these variables that is set, or else the default for the first, as Ansible does.
fn setting(host: &str, variables: &Variables, defaults: &Defaults, names: &[&str]) -> Result<Option<Setting>, String> {
    let own = names.iter().rev().find_map(|name| variables.get_key_value(*name));
    // Empty arguments are the way to turn off those of the configuration.
    let own = own.filter(|(name, text)| !text.is_empty() || name.ends_with("_args"));
    let own = own.map(|(name, text)| Setting {
        text: text.clone(),
        origin: format!("the inventory's {name}"),
    });
    let Some(Setting { text, origin }) = own.or_else(|| defaults.get(*names.first()?).cloned()) else {
        return Ok(None);
    };
    let text = text
        .replace("{{ inventory_hostname }}", host)
        .replace("{{inventory_hostname}}", host);
    if text.contains("{{") || text.contains("{%") || text.starts_with("$ANSIBLE_VAULT") {
        return Err(format!("{origin} is a template or encrypted, which is unsupported"));
    }
    Ok((!text.is_empty()).then_some(Setting { text, origin }))
}

/// Returns why sudo is refused for a host on which Ansible would not become root.
pub(super) fn sudo_refusal(host: &str, variables: &Variables, defaults: &Defaults) -> Option<String> {
    match setting(host, variables, defaults, &["ansible_become_user", "ansible_sudo_user"]) {
        Ok(user) => user
            .filter(|user| user.text != "root")
            .map(|Setting { text, origin }| format!("{origin} is `{text}`, and qd can only become root")),
        Err(reason) => Some(reason),
    }
}

pub(super) fn destination(
    host: &str,
    variables: &Variables,
    defaults: &Defaults,
    warnings: &mut BTreeSet<String>,
) -> Result<Destination, String> {
    for name in IGNORED_VARIABLES {
        if variables.get(name).is_some_and(|text| !is_false(text)) {
            warnings.insert(format!("the inventory's {name} is unsupported and has no effect"));
        }
    }
    let find = |names: &[&str]| setting(host, variables, defaults, names);
    let get = |names: &[&str]| find(names).map(|found| found.map(|setting| setting.text));
    let is_ssh = |kind: &str| kind.ends_with("ssh") || kind.ends_with("paramiko") || kind == "smart";
    if let Some(Setting { text, origin }) = find(&["ansible_connection"])?.filter(|kind| !is_ssh(&kind.text)) {
        return Err(format!("{origin} is `{text}`, and only ssh is supported"));
    }
    // A wrapper may lead to another machine than ssh would.
    let is_plain_ssh = |program: &str| ["ssh", "/bin/ssh", "/usr/bin/ssh"].contains(&program);
    let program = find(&["ansible_ssh_executable"])?;
    if let Some(Setting { origin, .. }) = program.filter(|program| !is_plain_ssh(&program.text)) {
        return Err(format!(
            "{origin} is unsupported: set a ProxyCommand for the host instead"
        ));
    }
    let port = find(&["ansible_port", "ansible_ssh_port"])?.map(|Setting { text, origin }| {
        text.parse()
            .map_err(|_| format!("invalid port `{text}` in {origin}: expected 1-65535"))
    });
    let user = find(&["ansible_user", "ansible_ssh_user"])?;
    if let Some(Setting { text, origin }) = user.as_ref().filter(|user| user.text.contains(['#', ';'])) {
        return Err(format!(
            "invalid user `{text}` in {origin}: put the comment on its own line"
        ));
    }
    let (user, address) = (user.map(|user| user.text), get(&["ansible_host", "ansible_ssh_host"])?);
    let address = address.as_deref().unwrap_or(host);
    let (user, address) = address
        .rsplit_once('@')
        .map_or((user.as_deref(), address), |(own, rest)| (Some(own), rest));
    let mut destination =
        Destination::from_parts(user, address, port.transpose()?).map_err(|error| error.to_string())?;

    let identity = |path: &str| format!("IdentityFile=\"{}\"", path.replace('\\', "\\\\").replace('"', "\\\""));
    let key = get(&["ansible_private_key_file", "ansible_ssh_private_key_file"])?;
    destination.options.extend(key.as_deref().map(identity));
    for name in ["ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args"] {
        let Some(Setting { text, origin }) = find(&[name])? else {
            continue;
        };
        let mut words = words(&text)
            .ok_or_else(|| format!("a quote is not closed in {origin}"))?
            .into_iter();
        while let Some(word) = words.next() {
            let (flag, joined) = word.split_at_checked(2).unwrap_or((&word, ""));
            let mut argument = || {
                Some(joined.to_owned())
                    .filter(|text| !text.is_empty())
                    .or_else(|| words.next())
            };
            let option = match flag {
                "-o" => argument(),
                "-J" => argument().map(|hops| format!("ProxyJump={hops}")),
                "-i" => argument().as_deref().map(identity),
                "-p" => argument().map(|port| format!("Port={port}")),
                "-l" => argument().map(|user| format!("User={user}")),
                "-4" => Some("AddressFamily=inet".to_owned()),
                "-6" => Some("AddressFamily=inet6".to_owned()),
                "-C" => continue,
                // Without its file, a name could lead to another machine.
                "-F" => {
                    return Err(format!(
                        "-F in {origin} is unsupported: include that file in ~/.ssh/config"
                    ));
                }
                _ => None,
            };
            let option = option.unwrap_or_else(|| word.clone());
            let key = option.split(['=', ' ', '\t']).next().unwrap_or_default();
            // ssh uses the first value, and Ansible passes only `ssh_args` before the user and the port.
            let is_set = key.eq_ignore_ascii_case("user") && user.is_some()
                || key.eq_ignore_ascii_case("port") && destination.port().is_some();
            if is_set && name != "ansible_ssh_args" {
                continue;
            }
            // qd shares its connections itself.
            if key.to_lowercase().starts_with("control") {
                continue;
            }
            match classify(key, &option[key.len()..]) {
                OptionUse::Applied => destination.options.push(option),
                OptionUse::Skipped => {
                    warnings.insert(format!("{key} in {origin} is unsupported and has no effect"));
                }
                OptionUse::Refused => {
                    return Err(format!("{key} in {origin} is unsupported: move it to ~/.ssh/config"));
                }
            }
        }
    }
    Ok(destination)
}
