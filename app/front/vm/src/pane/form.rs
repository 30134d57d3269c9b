//! The form that creates or edits a machine. A new one starts with the values that were last submitted.

use std::path::Path;

use qd_kit::{Field, FieldKind, Form};
use qd_os::atomic::{self, Fsync};
use qd_pane::Refused;
use qd_vm_host::{QuickConfig, VmSpec};

use super::options::{self, APPEND, CPUS, DRIVE, ID, INITRD, KERNEL, MEMORY, NET};

/// Stores the last values as a JSON array in the order of [`FIELDS`].
const LAST_VALUES_FILE: &str = "last.json";

const FIELDS: [Field; 8] = [
    Field { name: "name", ..ID }.required(),
    Field::new(
        KERNEL.name,
        FieldKind::Path,
        "An ELF vmlinux or a bzImage (default: the one in the first drive)",
    ),
    INITRD,
    Field {
        name: "drives",
        ..DRIVE
    },
    Field { name: "taps", ..NET },
    Field { name: "vcpus", ..CPUS },
    MEMORY,
    APPEND,
];
const DEFAULTS: [&str; 8] = ["vm", "", "", "", "", "1", "256M", ""];

pub(super) fn new(base_dir: &Path, state_dir: &Path) -> Form {
    let path = state_dir.join(LAST_VALUES_FILE);
    let text = qd_os::blocking::run(state_dir, move || std::fs::read_to_string(path)).unwrap_or_default();
    let last: Vec<String> = serde_json::from_str(&text).unwrap_or_default();
    let mut form = Form::new("new machine", &FIELDS, base_dir.to_owned());
    for (index, (field, default)) in FIELDS.iter().zip(DEFAULTS).enumerate() {
        form.set(field.name, last.get(index).map_or(default, String::as_str));
    }
    form
}

pub(super) fn edit(base_dir: &Path, id: &str, config: &QuickConfig) -> Form {
    let values = [
        id,
        &config.kernel,
        config.initrd.as_deref().unwrap_or_default(),
        &config.drives.join(", "),
        &config.nets.join(", "),
        config.cpus.as_deref().unwrap_or("1"),
        config
            .memory
            .as_deref()
            .unwrap_or(if config.kernel.is_empty() { "" } else { "128M" }),
        config.append.as_deref().unwrap_or_default(),
    ];
    let mut form = Form::new(format!("edit and restart {id}"), &FIELDS, base_dir.to_owned());
    FIELDS
        .iter()
        .zip(values)
        .for_each(|(field, value)| form.set(field.name, value));
    form.focus(KERNEL.name);
    form
}

/// Validates the values and checks that their files can be opened.
pub(super) fn parse(form: &Form, base_dir: &Path) -> Result<(VmSpec, QuickConfig), Refused> {
    let value = |option: &str| {
        let index = options::KERNEL_FIELDS.iter().position(|field| field.name == option)?;
        form.value(FIELDS.get(index)?.name)
    };
    let config = options::quick_config(value, base_dir);
    let spec = options::vm_spec(value(ID.name).unwrap_or_default(), &config)?;
    let drives = config.drives.iter().map(|it| it.strip_suffix(":ro").unwrap_or(it));
    let boot_files = [config.kernel.as_str()].into_iter().chain(config.initrd.as_deref());
    for file in boot_files.chain(drives).filter(|file| !file.is_empty()) {
        let path = file.to_owned();
        qd_os::blocking::run(file, move || std::fs::File::open(path).map(drop))
            .map_err(|e| format!("cannot open {file}: {e}"))?;
    }
    Ok((spec, config))
}

pub(super) fn save(form: &Form, state_dir: &Path) -> std::io::Result<()> {
    let values = Vec::from_iter(form.values().map(|(_, value)| value));
    let path = state_dir.join(LAST_VALUES_FILE);
    let text = serde_json::json!(values).to_string();
    let dir = state_dir.to_owned();
    qd_kit::files::write_with_timeout(state_dir, move || {
        qd_os::private::create_dir_all(&dir)?;
        atomic::write(&path, path.with_extension("new"), text.as_bytes(), Fsync::Skip)
    })
}

#[cfg(test)]
mod tests {
    use qd_tty::{Key, KeyEvent, Mods};

    use super::*;

    #[test]
    fn tab_completes_the_last_drive() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["disk-a.ext4", "disk-b.ext4"] {
            std::fs::write(dir.path().join(name), "x").unwrap();
        }
        let mut form = new(dir.path(), dir.path());
        form.focus("drives");
        for (typed, completed) in [("root, d", "root, disk-"), ("b", "root, disk-b.ext4")] {
            form.paste(typed);
            form.key(&KeyEvent::new(Key::Tab, Mods::empty()));
            assert_eq!(form.value("drives"), Some(completed));
        }
    }

    #[test]
    fn values_are_checked_and_stored() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let mut form = new(dir, dir);
        assert!(parse(&form, dir).unwrap_err().0.contains("kernel"));
        form.set("kernel", "k");
        assert!(parse(&form, dir).unwrap_err().0.contains("/k: "));
        std::fs::write(dir.join("k"), "x").unwrap();
        let (spec, config) = parse(&form, dir).unwrap();
        assert_eq!((spec.id.as_str(), Path::new(&config.kernel)), ("vm", &*dir.join("k")));
        save(&form, dir).unwrap();
        assert_eq!(new(dir, dir).value("kernel"), Some("k"));
    }

    #[test]
    fn stored_values_keep_their_order() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let last = r#"["web", "last.json", "", "last.json:ro", "tap0, tap1", "2", "1G", "quiet"]"#;
        std::fs::write(dir.join(LAST_VALUES_FILE), last).unwrap();
        let (spec, config) = parse(&new(dir, dir), dir).unwrap();
        assert_eq!(
            (spec.id.as_str(), config.drives.len(), config.nets.len()),
            ("web", 1, 2)
        );
        assert_eq!(
            [&config.cpus, &config.memory, &config.append].map(Option::as_deref),
            ["2", "1G", "quiet"].map(Some)
        );
        assert_eq!(parse(&edit(dir, "web", &config), dir).unwrap().1, config);
    }
}
