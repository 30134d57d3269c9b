//! Turns Ansible's variables of a connection into a destination.

use std::collections::BTreeSet;

use qd_ssh::Destination;

use super::{ini::words, inventory::Variables};

/// The options of ssh that an inventory may set. Those that weaken the check of host keys are not among them.
const ALLOWED_OPTIONS: [&str; 8] = [
    "certificatefile",
    "hostkeyalias",
    "identitiesonly",
    "identityfile",
    "port",
    "proxycommand",
    "proxyjump",
    "user",
];

/// Returns the value of the last of these names that is set, as Ansible does.
fn value(host: &str, variables: &Variables, names: &[&str]) -> Result<Option<String>, String> {
    let Some((name, text)) = names.iter().rev().find_map(|name| variables.get_key_value(*name)) else {
        return Ok(None);
    };
    let text = text
        .replace("{{ inventory_hostname }}", host)
        .replace("{{inventory_hostname}}", host);
    if text.contains("{{") || text.contains("{%") || text.starts_with("$ANSIBLE_VAULT") {
        return Err(format!(
            "{name} in the inventory is a template or encrypted, which is unsupported"
        ));
    }
    Ok(Some(text).filter(|text| !text.is_empty()))
}

pub(super) fn destination(
    host: &str,
    variables: &Variables,
    warnings: &mut BTreeSet<String>,
) -> Result<Destination, String> {
    let get = |names: &[&str]| value(host, variables, names);
    let is_ssh = |kind: &String| kind.ends_with("ssh") || kind.ends_with("paramiko") || kind == "smart";
    if let Some(kind) = get(&["ansible_connection"])?.filter(|kind| !is_ssh(kind)) {
        return Err(format!(
            "its connection in the inventory is `{kind}`, and only ssh is supported"
        ));
    }
    let port = get(&["ansible_port", "ansible_ssh_port"])?;
    let port = port.map(|text| {
        text.parse()
            .map_err(|_| format!("invalid ansible_port `{text}`: expected 1-65535"))
    });
    let (user, address) = (
        get(&["ansible_user", "ansible_ssh_user"])?,
        get(&["ansible_host", "ansible_ssh_host"])?,
    );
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
        let words = words(&get(&[name])?.unwrap_or_default());
        let mut words = words
            .ok_or_else(|| format!("invalid {name}: a quote is not closed"))?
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
                "-C" => continue,
                // Without its file, a name could lead to another machine.
                "-F" => {
                    return Err(format!(
                        "-F in {name} is unsupported: include that file in ~/.ssh/config"
                    ));
                }
                _ => None,
            };
            let option = option.unwrap_or_else(|| word.clone());
            let key = option.split(['=', ' ', '\t']).next().unwrap_or_default();
            if ALLOWED_OPTIONS.contains(&&*key.to_lowercase()) && !option.contains('\n') {
                destination.options.push(option);
            } else if !key.starts_with("Control") {
                warnings.insert(format!("{key} in the inventory's {name} is ignored"));
            }
        }
    }
    Ok(destination)
}
