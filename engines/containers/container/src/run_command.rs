//! Rebuilds a `docker run` command from a container's inspection.

use qd_os::text::{escape_controls, shell_quote};
use qd_redact::Redactor;
use serde_json::Value;

use crate::model::{entries, host_port, items, redact_field, strings, text};

/// Flags without a value, and the settings that imply them.
const SWITCHES: [(&str, &str); 7] = [
    ("-i", "/Config/OpenStdin"),
    ("-t", "/Config/Tty"),
    ("--rm", "/HostConfig/AutoRemove"),
    ("--init", "/HostConfig/Init"),
    ("--privileged", "/HostConfig/Privileged"),
    ("--read-only", "/HostConfig/ReadonlyRootfs"),
    ("-P", "/HostConfig/PublishAllPorts"),
];

/// Flags that repeat a text or a list of `HostConfig`.
const HOST_FLAGS: [(&str, &str); 12] = [
    ("-v", "Binds"),
    ("--volumes-from", "VolumesFrom"),
    ("--network", "NetworkMode"),
    ("--pid", "PidMode"),
    ("--ipc", "IpcMode"),
    ("--add-host", "ExtraHosts"),
    ("--dns", "Dns"),
    ("--cap-add", "CapAdd"),
    ("--cap-drop", "CapDrop"),
    ("--security-opt", "SecurityOpt"),
    ("--group-add", "GroupAdd"),
    ("--cpuset-cpus", "CpusetCpus"),
];

/// The values of the namespace settings that need no flag.
const DEFAULT_MODES: [&str; 6] = ["default", "bridge", "private", "shareable", "slirp4netns", "pasta"];

/// Returns the flags and values that follow from `HostConfig`.
///
/// With `binds_loopback`, the program publishes a port on all addresses only if the wildcard is named.
fn host_flags(host: &Value, binds_loopback: bool) -> Vec<(&'static str, String)> {
    let mut flags = Vec::new();
    let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let positive = |value: &Value| value.as_u64().filter(|number| *number > 0);
    for (flag, key) in HOST_FLAGS {
        let values = strings(&host[key]).into_iter();
        let values = values.filter(|value| !key.ends_with("Mode") || !DEFAULT_MODES.contains(&value.as_str()));
        flags.extend(values.map(|value| (flag, value)));
    }
    if let Some(policy) = text(&host["RestartPolicy"]["Name"]).filter(|policy| *policy != "no") {
        let retries = positive(&host["RestartPolicy"]["MaximumRetryCount"]);
        flags.push((
            "--restart",
            retries.map_or(policy.to_owned(), |n| format!("{policy}:{n}")),
        ));
    }
    for (port, bindings) in entries(&host["PortBindings"]) {
        let publish = |binding: &Value| {
            let wildcard = match text(&binding["HostIp"]) {
                Some("0.0.0.0") if binds_loopback => "0.0.0.0:",
                Some("::") if binds_loopback => "[::]:",
                _ => "",
            };
            format!("{wildcard}{}:{port}", host_port(binding))
                .trim_start_matches(':')
                .to_owned()
        };
        flags.extend(items(bindings).map(|binding| ("-p", publish(binding))));
    }
    for mount in items(&host["Mounts"]) {
        let parts = [("type", "Type"), ("source", "Source"), ("target", "Target")];
        let parts = (parts.iter()).filter_map(|(name, key)| Some(format!("{name}={}", text(&mount[key])?)));
        let read_only = (mount["ReadOnly"] == true).then(|| "readonly".to_owned());
        flags.push(("--mount", Vec::from_iter(parts.chain(read_only)).join(",")));
    }
    for (path, options) in entries(&host["Tmpfs"]) {
        flags.push((
            "--tmpfs",
            text(options).map_or(path.clone(), |options| format!("{path}:{options}")),
        ));
    }
    for device in items(&host["Devices"]) {
        let parts = ["PathOnHost", "PathInContainer", "CgroupPermissions"].map(|key| text(&device[key]));
        flags.push(("--device", Vec::from_iter(parts.into_iter().flatten()).join(":")));
    }
    flags.extend(entries(&host["Sysctls"]).map(|(name, value)| ("--sysctl", format!("{name}={}", word(value)))));
    flags.extend(positive(&host["Memory"]).map(|bytes| ("--memory", bytes.to_string())));
    flags.extend(positive(&host["NanoCpus"]).map(|nanos| ("--cpus", (nanos as f64 / 1e9).to_string())));
    flags.extend(positive(&host["PidsLimit"]).map(|limit| ("--pids-limit", limit.to_string())));
    flags
}

/// Formats the command for a shell. Settings that equal those of the image's configuration, `image`, are left out.
pub(crate) fn format(program: &[&str], container: &Value, image: &Value, shows_secrets: bool) -> String {
    let (config, redactor) = (&container["Config"], Redactor::configured());
    let pair = |name: &str, value: &str| {
        if shows_secrets {
            format!("{name}={value}")
        } else {
            format!("{name}={}", redact_field(&redactor, name, value))
        }
    };
    let id = text(&container["Id"]).unwrap_or_default();
    let name = text(&container["Name"]).map(|name| name.trim_start_matches('/'));
    let mut flags = Vec::from_iter(name.map(|name| ("--name", name.to_owned())));
    flags.extend(host_flags(&container["HostConfig"], program.first() == Some(&"qd")));
    // With a shared network namespace, the host name is inherited.
    let network = text(&container["HostConfig"]["NetworkMode"]).unwrap_or_default();
    let hostname = text(&config["Hostname"]).filter(|_| network != "host" && !network.starts_with("container:"));
    let hostname = hostname.filter(|name| id.get(..12) != Some(name));
    flags.extend(hostname.map(|name| ("--hostname", name.to_owned())));
    for (flag, key, default) in [("--user", "User", ""), ("--workdir", "WorkingDir", "/")] {
        let value = text(&config[key]).filter(|value| *value != text(&image[key]).unwrap_or(default));
        flags.extend(value.map(|value| (flag, value.to_owned())));
    }
    let inherited = strings(&image["Env"]);
    for variable in strings(&config["Env"]).iter().filter(|pair| !inherited.contains(pair)) {
        // Podman adds these two.
        match variable.split_once('=') {
            Some(("container", "podman") | ("HOSTNAME", _)) | None => {}
            Some((name, value)) => flags.push(("-e", pair(name, value))),
        }
    }
    // With Compose's labels, it would take the new container for one of its own.
    let labels = entries(&config["Labels"]).filter(|(name, _)| !name.starts_with("com.docker.compose."));
    let labels = labels.filter(|(name, value)| image["Labels"][name] != **value);
    flags.extend(labels.map(|(name, value)| ("--label", pair(name, value.as_str().unwrap_or_default()))));
    let check = strings(&config["Healthcheck"]["Test"]);
    if let [kind, script] = &check[..]
        && kind == "CMD-SHELL"
        && check != strings(&image["Healthcheck"]["Test"])
    {
        flags.push(("--health-cmd", script.clone()));
    }
    let (entrypoint, mut command) = (strings(&config["Entrypoint"]), strings(&config["Cmd"]));
    if entrypoint != strings(&image["Entrypoint"]) {
        flags.push(("--entrypoint", entrypoint.first().cloned().unwrap_or_default()));
        command.splice(..0, entrypoint.into_iter().skip(1));
    } else if command == strings(&image["Cmd"]) {
        command.clear();
    }

    let is_set = |(_, path): &&(&str, &str)| container.pointer(path).is_some_and(|value| value == true);
    let switches = SWITCHES.iter().filter(is_set).map(|(flag, _)| flag);
    let mut words = Vec::from_iter(
        program
            .iter()
            .chain(&["run", "-d"])
            .chain(switches)
            .map(|word| (*word).to_owned()),
    );
    for (flag, value) in flags {
        // Each is redacted alone, since `-p` announces a password in other commands.
        let value = if shows_secrets {
            value
        } else {
            redactor.text(&value).into_owned()
        };
        words.extend([flag.to_owned(), value]);
    }
    words.extend(strings(&config["Image"]));
    words.extend(if shows_secrets {
        command
    } else {
        redactor.arguments(&command)
    });
    let quoted = Vec::from_iter(words.iter().map(|word| shell_quote(word)));
    escape_controls(&quoted.join(" ")).into_owned()
}
