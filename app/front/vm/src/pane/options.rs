//! The pane's options, which select its first machine: the demo guest, a configuration file, a kernel, a disk
//! image or a snapshot.

use std::{path::Path, sync::Arc, time::Duration};

use qd_command::control::DEFAULT_VM;
use qd_kit::{Field, FieldKind};
use qd_mux::PaneSpec;
use qd_pane::{PaneTemplate, Refused, base_dir, option, view::refused};
use qd_vm_host::{Demo, QuickConfig, Source, VmSpec, names};

/// How long a guest may take to shut down before it is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const ID: Field = Field::new(
    "id",
    FieldKind::Text,
    "Letters, digits and hyphens, such as web-1 (default: vm)",
);
pub(super) const KERNEL: Field = Field::new(
    "kernel",
    FieldKind::Path,
    "An ELF vmlinux or a bzImage, such as ./vmlinux",
)
.required();
pub(super) const INITRD: Field = Field::new(
    "initrd",
    FieldKind::Path,
    "An initial RAM disk, such as initrd.cpio (default: none)",
);
pub(super) const DRIVE: Field = Field::new(
    "drive",
    FieldKind::Path,
    "Disk images, such as root.ext4, data.img:ro. Without an initrd, the first is the root (default: none)",
);
pub(super) const NET: Field = Field::new(
    "net",
    FieldKind::Text,
    "The host's tap devices, such as tap0, tap1 (default: none)",
);
pub(super) const CPUS: Field = Field::new("cpus", FieldKind::Text, "The number of vCPUs, 1-32 (default: 1)");
pub(super) const MEMORY: Field = Field::new(
    "memory",
    FieldKind::Text,
    "Guest memory, such as 256M or 1G (default: 128M)",
);
pub(super) const APPEND: Field = Field::new(
    "append",
    FieldKind::Text,
    "Extra kernel arguments, such as quiet (default: none)",
);

/// The machine form has the same fields in the same order.
pub(super) const KERNEL_FIELDS: &[Field] = &[ID, KERNEL, INITRD, DRIVE, NET, CPUS, MEMORY, APPEND];

pub(super) const TEMPLATES: &[PaneTemplate] = &[
    PaneTemplate {
        name: "vm",
        description: "a microVM with the built-in demo guest",
        fields: &[],
    },
    PaneTemplate {
        name: "vm from a kernel",
        description: "a microVM with your own kernel and drives",
        fields: KERNEL_FIELDS,
    },
    PaneTemplate {
        name: "vm from a cloud image",
        description: "a microVM from a qcow2 or raw disk image with its own kernel",
        fields: &[
            Field::new(
                "drive",
                FieldKind::Path,
                "A disk image, such as debian.qcow2. A qcow2 image runs from a copy",
            )
            .required(),
            ID,
            NET,
            CPUS,
            Field::new("memory", FieldKind::Text, "Guest memory, such as 1G (default: 512M)"),
            APPEND,
        ],
    },
];

pub(super) struct InitialVm {
    pub(super) spec: VmSpec,
    /// Its settings, if the form can edit them.
    pub(super) config: Option<QuickConfig>,
    pub(super) starts_when_shown: bool,
}

fn split_list(text: Option<&str>) -> Vec<String> {
    let items = text.unwrap_or_default().split([',', '\n']).map(str::trim);
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Reads the options of [`KERNEL_FIELDS`]. Relative paths start at `base_dir`.
pub(super) fn quick_config<'a>(value: impl Fn(&str) -> Option<&'a str>, base_dir: &Path) -> QuickConfig {
    let absolute = |path: &str| base_dir.join(qd_os::path::expand(path)).display().to_string();
    QuickConfig {
        kernel: value(KERNEL.name).map(absolute).unwrap_or_default(),
        initrd: value(INITRD.name).map(absolute),
        drives: split_list(value(DRIVE.name))
            .iter()
            .map(|drive| absolute(drive))
            .collect(),
        nets: split_list(value(NET.name)),
        cpus: value(CPUS.name).map(str::to_owned),
        memory: value(MEMORY.name).map(str::to_owned),
        append: value(APPEND.name).map(str::to_owned),
    }
}

/// Returns whether the options name a kernel, or only drives to take one from.
fn has_kernel(spec: &PaneSpec) -> bool {
    let has = |key: &str| option(spec, key).is_some();
    has("kernel") || has("drive") && !has("config") && !has("snapshot")
}

/// Validates settings and returns their source. It stays empty until a kernel has been extracted from the first drive.
fn source(config: &QuickConfig) -> Result<Source, Refused> {
    if config.kernel.is_empty() && !config.drives.is_empty() {
        config.check_sizes()?;
        return Ok(Source::Api);
    }
    Ok(Source::Config(Box::new(config.config()?)))
}

/// Fails for an option that [`parse`] would ignore, because the machine would not be the one that was described.
pub(super) fn check_combination(spec: &PaneSpec) -> Result<(), Refused> {
    let has = |key: &str| option(spec, key).is_some();
    if let Some(guest) = option(spec, "guest").filter(|guest| *guest != "demo") {
        return Err(Refused(format!(
            "invalid `guest` value `{guest}`: expected demo; use `kernel` or `config` for your own"
        )));
    }
    if has("snapshot") && (has("config") || has("kernel")) {
        return Err("the `snapshot` option cannot be used with `config` or `kernel`".into());
    }
    let is_used = |key: &str| has_kernel(spec) || key == ID.name || key == NET.name && has("snapshot");
    match KERNEL_FIELDS
        .iter()
        .find(|field| has(field.name) && !is_used(field.name))
    {
        Some(field) => Err(Refused(format!("the `{}` option needs `kernel`", field.name))),
        None => Ok(()),
    }
}

/// Returns the name of the pane's VM: its `id`, else the pane's name, else a default.
pub(super) fn vm_id(spec: &PaneSpec) -> &str {
    let has_source = ["config", "snapshot", "api-sock"]
        .iter()
        .any(|key| option(spec, key).is_some());
    let default = if has_source || has_kernel(spec) {
        "vm"
    } else {
        DEFAULT_VM
    };
    let pane_name = spec.name.as_deref().filter(|name| names::check(name).is_ok());
    option(spec, "id").or(pane_name).unwrap_or(default)
}

pub(super) fn parse(spec: &PaneSpec) -> Result<InitialVm, Refused> {
    let (value, base) = (|key: &str| option(spec, key), base_dir(spec));
    let config = has_kernel(spec).then(|| quick_config(value, &base));
    let source = match (value("config"), &config, value("snapshot")) {
        (Some(_), Some(_), _) => return Err("the `config` and `kernel` options cannot be used together".into()),
        // The option only marks the initrd that `qd vm run --image` has built.
        _ if value("image").is_some() && value("initrd").and(value("kernel")).is_none() => {
            return Err("a layout cannot boot an image; use the command `qd vm run --image IMAGE`".into());
        }
        (Some(file), ..) => Source::File(base.join(file).display().to_string()),
        (_, Some(config), _) => source(config)?,
        (.., Some(dir)) => Source::Snapshot(base.join(dir), split_list(value("net"))),
        _ if value("api-sock").is_some() => Source::Api,
        _ => Source::Demo(Arc::new(Demo::new().map_err(refused)?)),
    };
    let is_demo = matches!(source, Source::Demo(_));
    // A demo guest that is never shown should use no CPU.
    let starts_when_shown = is_demo && value("autostart") != Some("true");
    let id = vm_id(spec).to_owned();
    names::check(&id)?;
    let spec = VmSpec {
        id,
        start: !starts_when_shown && !matches!(source, Source::Api),
        source,
        api_sock: value("api-sock").map(|path| base.join(path)),
        // The demo guest ignores Ctrl-Alt-Del.
        patience: if is_demo { Duration::ZERO } else { SHUTDOWN_TIMEOUT },
    };
    Ok(InitialVm {
        spec,
        config,
        starts_when_shown,
    })
}

/// Returns the specification of a machine that starts at once.
pub(super) fn vm_spec(id: &str, config: &QuickConfig) -> Result<VmSpec, Refused> {
    names::check(id)?;
    Ok(VmSpec {
        id: id.to_owned(),
        source: source(config)?,
        start: true,
        api_sock: None,
        patience: SHUTDOWN_TIMEOUT,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(args: &[(&str, &str)]) -> PaneSpec {
        PaneSpec {
            args: args.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
            cwd: Some("/srv".to_owned()),
            ..PaneSpec::default()
        }
    }

    #[test]
    fn options_select_the_machine() {
        let o = parse(&spec(&[("config", "vm.json"), ("id", "web")])).unwrap();
        assert!(matches!(o.spec.source, Source::File(p) if p == "/srv/vm.json"));
        assert!(o.spec.id == "web" && o.spec.start && !o.starts_when_shown);
        let o = parse(&spec(&[
            ("kernel", "k"),
            ("drive", "a.img\nb.img:ro"),
            ("memory", "64M"),
        ]))
        .unwrap();
        let config = o.config.unwrap();
        assert_eq!((config.kernel.as_str(), config.drives.len()), ("/srv/k", 2));
        assert_eq!(config.drives[1], "/srv/b.img:ro");
        assert!(parse(&spec(&[("kernel", "k"), ("config", "c")])).is_err());
        assert!(parse(&spec(&[("kernel", "k"), ("cpus", "no")])).is_err());
        assert!(parse(&spec(&[("config", "c"), ("id", "a b")])).is_err());
        assert!(parse(&spec(&[("image", "alpine")])).is_err());
        if Demo::new().is_ok() {
            let o = parse(&spec(&[])).unwrap();
            assert!(o.starts_when_shown && !o.spec.start && o.spec.id == "demo");
        }
    }

    #[test]
    fn an_option_without_effect_is_refused() {
        for (keys, is_valid) in [
            (["id", "initrd"], false),
            (["id", "drive"], true),
            (["config", "drive"], false),
            (["config", "memory"], false),
            (["snapshot", "kernel"], false),
            (["snapshot", "drive"], false),
            (["snapshot", "net"], true),
            (["kernel", "drive"], true),
            (["config", "id"], true),
        ] {
            assert_eq!(
                check_combination(&spec(&keys.map(|key| (key, "a")))).is_ok(),
                is_valid,
                "{keys:?}"
            );
        }
    }
}
