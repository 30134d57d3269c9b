//! What a layout or the command says of a machine: the demo guest, a configuration file, or a machine in a few words.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use qd_mux::PaneSpec;
use qd_vm_host::{Birth, Demo, Short, Source, names};

use crate::Refused;

/// How long a guest may take to end when the session does.
const PATIENCE: Duration = Duration::from_secs(2);

/// A machine to be, the few words it was made of, and whether it waits until somebody looks.
pub(super) struct Origin {
    pub(super) birth: Birth,
    pub(super) short: Option<Short>,
    pub(super) waits: bool,
}

/// The parts of a list that a layout or a command line holds.
pub(super) fn list(text: &str) -> Vec<String> {
    let parts = text.split([',', '\n']).map(str::trim).filter(|p| !p.is_empty());
    parts.map(str::to_owned).collect()
}

/// Paths that are relative are so to the pane's directory.
pub(super) fn rooted(mut short: Short, base: &Path) -> Short {
    let full = |path: &str| base.join(qd_os::path::expand(path)).display().to_string();
    if !short.kernel.is_empty() {
        short.kernel = full(&short.kernel);
    }
    short.initrd = short.initrd.map(|p| full(&p));
    short.drives.iter_mut().for_each(|d| *d = full(d));
    short
}

/// What a layout names.
pub(super) fn read(spec: &PaneSpec) -> Result<Origin, Refused> {
    let word = |key: &str| spec.args.get(key).map(|v| v.trim()).filter(|v| !v.is_empty());
    let base = spec.cwd.as_deref().map(PathBuf::from).unwrap_or_default();
    let (mut short, mut waits) = (None, false);
    let (kind, source) = if let Some(file) = word("config") {
        if word("kernel").is_some() {
            return Err(Refused(
                "a machine has either a `config` or a `kernel`, not both".to_owned(),
            ));
        }
        ("vm", Source::File(base.join(file).display().to_string()))
    } else if let Some(kernel) = word("kernel") {
        let own = |key: &str| word(key).map(str::to_owned);
        let words = Short {
            kernel: kernel.to_owned(),
            initrd: own("initrd"),
            drives: word("drive").map(list).unwrap_or_default(),
            nets: word("net").map(list).unwrap_or_default(),
            cpus: own("cpus"),
            memory: own("memory"),
            append: own("append"),
        };
        let words = rooted(words, &base);
        let config = words.config().map_err(Refused)?;
        short = Some(words);
        ("vm", Source::Config(Box::new(config)))
    } else if let Some(dir) = word("snapshot") {
        (
            "vm",
            Source::Snapshot(base.join(dir), word("net").map(list).unwrap_or_default()),
        )
    } else if word("api-sock").is_some() {
        ("vm", Source::Api)
    } else {
        // A guest that nobody looks at needs no processor.
        waits = word("autostart") != Some("true");
        let demo = Demo::new().map_err(|e| Refused(e.to_string()))?;
        ("demo", Source::Demo(Arc::new(demo)))
    };
    let id = word("id").or(spec.name.as_deref().filter(|n| names::check(n).is_ok()));
    let id = id.unwrap_or(kind).to_owned();
    names::check(&id).map_err(Refused)?;
    let demo = matches!(source, Source::Demo(_));
    let start = !waits && !matches!(source, Source::Api);
    Ok(Origin {
        birth: Birth {
            id,
            source,
            start,
            api_sock: word("api-sock").map(|p| base.join(p)),
            // The demo guest hears no Ctrl-Alt-Del.
            patience: if demo { Duration::ZERO } else { PATIENCE },
        },
        short,
        waits,
    })
}

/// A machine of a few words.
pub(super) fn birth(id: &str, short: &Short) -> Result<Birth, String> {
    names::check(id)?;
    Ok(Birth {
        id: id.to_owned(),
        source: Source::Config(Box::new(short.config()?)),
        start: true,
        api_sock: None,
        patience: PATIENCE,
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
    fn a_layout_says_which_machine() {
        let o = read(&spec(&[("config", "vm.json"), ("id", "web")])).unwrap();
        assert!(matches!(o.birth.source, Source::File(p) if p == "/srv/vm.json"));
        assert!(o.birth.id == "web" && o.birth.start && !o.waits);
        let o = read(&spec(&[
            ("kernel", "k"),
            ("drive", "a.img\nb.img:ro"),
            ("memory", "64M"),
        ]))
        .unwrap();
        let short = o.short.unwrap();
        assert_eq!((short.kernel.as_str(), short.drives.len()), ("/srv/k", 2));
        assert_eq!(short.drives[1], "/srv/b.img:ro");
        assert!(read(&spec(&[("kernel", "k"), ("config", "c")])).is_err());
        assert!(read(&spec(&[("kernel", "k"), ("cpus", "no")])).is_err());
        assert!(read(&spec(&[("config", "c"), ("id", "a b")])).is_err());
        if Demo::new().is_ok() {
            let o = read(&spec(&[])).unwrap();
            assert!(o.waits && !o.birth.start && o.birth.id == "demo");
        }
    }
}
