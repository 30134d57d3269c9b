//! The form for a new machine, or for one that is changed. It remembers what was entered last.

use std::path::{Path, PathBuf};

use qd_tty::{Key, KeyEvent, Mods};
use qd_ui::edit::LineEdit;
use qd_vm_host::Short;

use super::origin;

/// The fields, with what they are for.
pub(super) const FIELDS: [(&str, &str); 8] = [
    ("name", "letters, digits, hyphens"),
    ("kernel", "an ELF vmlinux or a bzImage"),
    ("initrd", "may be empty"),
    (
        "drives",
        "files with commas between; :ro behind one that may only be read",
    ),
    ("taps", "network devices of the host, with commas between"),
    ("vcpus", "1 to 32"),
    ("memory", "256M, 1G"),
    ("append", "more words for the kernel's command line"),
];

/// The fields that name files.
const FILES: std::ops::Range<usize> = 1..4;

/// What became of a key.
pub(super) enum Typed {
    /// The form goes on.
    Stay,
    /// It is left.
    Leave,
    /// It is done: the name and the machine.
    Done(String, Short),
}

/// A form that is filled in.
pub(super) struct Form {
    pub(super) fields: [LineEdit; 8],
    pub(super) at: usize,
    pub(super) wrong: Option<String>,
    /// The files that fit what was typed, after a Tab that could not decide.
    pub(super) offered: Vec<String>,
    /// The machine that is changed by it.
    pub(super) changes: Option<String>,
    base: PathBuf,
    memory: PathBuf,
}

impl Form {
    /// One with what was entered last. `base` is what relative paths are relative to, `state` where it remembers.
    pub(super) fn new(base: &Path, state: &Path) -> Form {
        let memory = state.join("last.json");
        let text = std::fs::read_to_string(&memory).unwrap_or_default();
        let last: Vec<String> = serde_json::from_str(&text).unwrap_or_default();
        let mut form = Form {
            fields: Default::default(),
            at: 0,
            wrong: None,
            offered: Vec::new(),
            changes: None,
            base: base.to_owned(),
            memory,
        };
        let first = ["vm", "", "", "", "", "1", "256M", ""];
        for (i, field) in form.fields.iter_mut().enumerate() {
            let text = last.get(i).map(String::as_str).or(first.get(i).copied());
            field.set(text.unwrap_or_default());
        }
        form
    }

    /// One that changes a machine.
    pub(super) fn change(base: &Path, state: &Path, id: &str, short: &Short) -> Form {
        let mut form = Form::new(base, state);
        let or = |text: &Option<String>, other: &str| text.clone().unwrap_or_else(|| other.to_owned());
        let values = [
            id.to_owned(),
            short.kernel.clone(),
            or(&short.initrd, ""),
            short.drives.join(", "),
            short.nets.join(", "),
            or(&short.cpus, "1"),
            or(&short.memory, "128M"),
            or(&short.append, ""),
        ];
        for (field, value) in form.fields.iter_mut().zip(values) {
            field.set(&value);
        }
        form.changes = Some(id.to_owned());
        form.at = 1;
        form
    }

    fn text(&self, i: usize) -> String {
        self.fields
            .get(i)
            .map(|f| f.text().trim().to_owned())
            .unwrap_or_default()
    }

    fn short(&self) -> Short {
        let some = |i| Some(self.text(i)).filter(|t| !t.is_empty());
        let short = Short {
            kernel: self.text(1),
            initrd: some(2),
            drives: origin::list(&self.text(3)),
            nets: origin::list(&self.text(4)),
            cpus: some(5),
            memory: some(6),
            append: some(7),
        };
        origin::rooted(short, &self.base)
    }

    /// Looks whether a machine can be made of it.
    fn done(&mut self) -> Typed {
        let (id, short) = (self.text(0), self.short());
        if let Err(why) = origin::birth(&id, &short) {
            self.wrong = Some(why);
            return Typed::Stay;
        }
        let files = std::iter::once(&short.kernel).chain(&short.initrd);
        let drives = short.drives.iter().map(|d| d.strip_suffix(":ro").unwrap_or(d));
        for file in files.map(String::as_str).chain(drives) {
            if let Err(e) = std::fs::File::open(file) {
                self.wrong = Some(format!("{file}: {e}"));
                return Typed::Stay;
            }
        }
        let all: Vec<&str> = self.fields.iter().map(LineEdit::text).collect();
        if let Some(dir) = self.memory.parent() {
            // What cannot be remembered is typed again.
            let _forgotten = qd_os::private::create_dir_all(dir).and_then(|()| {
                let new = self.memory.with_extension("new");
                qd_os::private::write(&new, serde_json::json!(all).to_string())?;
                std::fs::rename(&new, &self.memory)
            });
        }
        Typed::Done(id, short)
    }

    /// Completes the path before the caret as far as all that fit agree. False when there is nothing to add or to choose from.
    fn complete(&mut self) -> bool {
        let Some(field) = self.fields.get_mut(self.at).filter(|_| FILES.contains(&self.at)) else {
            return false;
        };
        let path = field.before().rsplit(',').next().unwrap_or_default().trim_start();
        let whole = self.base.join(path);
        if path.is_empty() || whole.is_file() {
            return false;
        }
        let (start, names) = crate::paths::complete(path, &whole);
        let (Some(first), Some(last)) = (names.first(), names.last()) else {
            return false;
        };
        let common: String = first
            .chars()
            .zip(last.chars())
            .map_while(|(a, b)| (a == b).then_some(a))
            .collect();
        let typed = path.len() - start;
        field.insert(common.get(typed..).unwrap_or_default());
        if names.len() > 1 {
            self.offered = names;
        }
        self.wrong = None;
        true
    }

    pub(super) fn key(&mut self, k: &KeyEvent) -> Typed {
        self.offered.clear();
        let last = self.fields.len() - 1;
        match k.key {
            Key::Esc => return Typed::Leave,
            Key::Char('s') if k.mods.contains(Mods::CTRL) => return self.done(),
            Key::Enter if self.at == last => return self.done(),
            Key::Tab if k.mods.is_empty() && self.complete() => {}
            Key::Enter | Key::Down | Key::Tab if !k.mods.contains(Mods::SHIFT) => self.at = (self.at + 1).min(last),
            Key::Up | Key::Tab => self.at = self.at.saturating_sub(1),
            _ => {
                if let Some(field) = self.fields.get_mut(self.at) {
                    field.key(k);
                    self.wrong = None;
                }
            }
        }
        Typed::Stay
    }

    pub(super) fn paste(&mut self, text: &str) {
        if let Some(field) = self.fields.get_mut(self.at) {
            field.insert(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn press(form: &mut Form, key: Key) -> Typed {
        form.key(&KeyEvent::new(key, Mods::empty()))
    }

    #[test]
    fn tab_completes_a_path_and_then_goes_on() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["disk-a.ext4", "disk-b.ext4"] {
            std::fs::write(dir.path().join(name), "x").unwrap();
        }
        let mut form = Form::new(dir.path(), dir.path());
        form.at = 3;
        form.paste("root, d");
        press(&mut form, Key::Tab);
        assert_eq!((form.fields[3].text(), form.offered.len()), ("root, disk-", 2));
        for key in [Key::Char('b'), Key::Tab, Key::Tab] {
            press(&mut form, key);
        }
        assert_eq!((form.fields[3].text(), form.at), ("root, disk-b.ext4", 4));
    }

    #[test]
    fn a_form_checks_and_remembers() {
        let dir = tempfile::tempdir().unwrap();
        let mut form = Form::new(dir.path(), dir.path());
        for _ in 0..7 {
            assert!(matches!(press(&mut form, Key::Enter), Typed::Stay));
        }
        assert!(matches!(press(&mut form, Key::Enter), Typed::Stay));
        assert!(form.wrong.as_deref().unwrap().contains("kernel"));
        form.fields[1].set("k");
        assert!(matches!(press(&mut form, Key::Enter), Typed::Stay));
        assert!(form.wrong.as_deref().unwrap().contains("/k: "));
        std::fs::write(dir.path().join("k"), "x").unwrap();
        let Typed::Done(id, short) = press(&mut form, Key::Enter) else {
            panic!()
        };
        assert_eq!(
            (id.as_str(), short.kernel),
            ("vm", dir.path().join("k").display().to_string())
        );
        assert_eq!(Form::new(dir.path(), dir.path()).fields[1].text(), "k");
        assert!(matches!(press(&mut form, Key::Esc), Typed::Leave));
    }
}
