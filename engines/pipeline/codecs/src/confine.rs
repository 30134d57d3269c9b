//! Template confinement: event fields must not move a destination outside the template's literal prefix.
//!
//! [`Confinement`] covers keys, names and URIs. [`PathConfinement`] covers files and also checks symbolic links. The
//! rules are those of Vector 0.58, and `dangerously_allow_unconfined_template_resolution` disables them.

use std::{
    io,
    path::{Component, Path, PathBuf},
};

use crate::Template;

/// The longest text that a confined template may render, in bytes.
pub const MAX_RENDERED: usize = 1024;

/// The configuration key that disables confinement.
pub const OPT_OUT: &str = "dangerously_allow_unconfined_template_resolution";

/// A template that cannot be confined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfinementError {
    /// The template begins with a field.
    #[error("cannot confine template `{0}`: it begins with a field; add a literal prefix or set `{OPT_OUT}`")]
    NoPrefix(String),
    /// The path has no literal absolute directory.
    #[error(
        "cannot confine path `{0}`: no literal absolute directory; set `base_dir`, or `{OPT_OUT}` to allow any path"
    )]
    NoFolder(String),
    /// The literal prefix is only `/`.
    #[error("cannot confine template `{0}`: its prefix is only `/`; use a longer prefix or set `{OPT_OUT}`")]
    Root(String),
    /// `base_dir` is not absolute.
    #[error("`base_dir` must be an absolute path, found `{0}`")]
    NotAbsolute(String),
    /// A literal path is outside `base_dir`.
    #[error("path `{path}` is outside `base_dir` `{base}`")]
    Outside {
        /// The path.
        path: String,
        /// The base directory.
        base: String,
    },
    /// The URI's host is invalid, or is not entirely literal.
    #[error("cannot confine URI `{0}`: the host must be literal and followed by `/`; fix it or set `{OPT_OUT}`")]
    Host(String),
    /// A URI with fields and a query or fragment.
    #[error("cannot confine URI `{0}`: it has both fields and a `?` or `#`; move the fields to the path")]
    Query(String),
    /// A URI with an escaped separator in its constant part.
    #[error("cannot confine URI `{0}`: its literal prefix contains an escaped `/`, `\\` or `%`; remove the escapes")]
    Escaped(String),
}

/// A rendered template that violates its confinement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfineError {
    /// The text contains a NUL byte.
    #[error("rendered template contains a NUL byte")]
    Nul,
    /// The text is longer than [`MAX_RENDERED`].
    #[error("rendered template is too long: {0} bytes, limit {MAX_RENDERED}")]
    TooLong(usize),
    /// The text is outside the prefix.
    #[error("rendered template `{rendered}` is outside `{base}`")]
    Outside {
        /// The first 32 bytes of the text.
        rendered: String,
        /// The required prefix.
        base: String,
    },
    /// A directory is a symbolic link or is inaccessible.
    #[error("cannot use directory `{0}`: {1}")]
    Folder(String, String),
}

fn preview(s: &str) -> String {
    let mut end = s.len().min(32);
    while !s.is_char_boundary(end) {
        end -= 1;
    }
    s.get(..end).unwrap_or_default().escape_debug().to_string()
}

/// The constraint on a confined template's output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Confinement {
    /// Output must start with this prefix and have no `..` segment.
    Prefix(String),
    /// Output must be a URI with this origin and path prefix.
    Uri {
        /// Scheme and authority in lower case: `https://api.example`.
        origin: String,
        /// The path prefix.
        path: String,
    },
}

impl Confinement {
    /// Derives the confinement of a template, or `None` if it has no fields.
    /// Fails with [`ConfinementError`] if its literal prefix does not restrict the output.
    pub fn from_template(template: &Template) -> Result<Option<Confinement>, ConfinementError> {
        if !template.has_fields() {
            return Ok(None);
        }
        let source = || template.source().to_owned();
        let prefix = template.literal_prefix();
        if prefix.is_empty() {
            return Err(ConfinementError::NoPrefix(source()));
        }
        if prefix == "/" {
            return Err(ConfinementError::Root(source()));
        }
        let lower = prefix.to_ascii_lowercase();
        if !lower.starts_with("http://") && !lower.starts_with("https://") {
            return Ok(Some(Confinement::Prefix(prefix.to_owned())));
        }
        if template.source().contains(['?', '#']) {
            return Err(ConfinementError::Query(source()));
        }
        let (origin, path) = split_uri(prefix).ok_or_else(|| ConfinementError::Host(source()))?;
        if !path.starts_with('/') {
            return Err(ConfinementError::Host(source()));
        }
        if escapes(path) {
            return Err(ConfinementError::Escaped(source()));
        }
        Ok(Some(Confinement::Uri {
            origin,
            path: path.to_owned(),
        }))
    }

    /// Checks a rendered template. Fails with [`ConfineError`] if it violates the confinement.
    pub fn check(&self, rendered: &str) -> Result<(), ConfineError> {
        if rendered.contains('\0') {
            return Err(ConfineError::Nul);
        }
        if rendered.len() > MAX_RENDERED {
            return Err(ConfineError::TooLong(rendered.len()));
        }
        let (inside, base) = match self {
            Confinement::Prefix(base) => (
                rendered.starts_with(base.as_str()) && !rendered.split('/').any(|s| s == ".."),
                base.clone(),
            ),
            Confinement::Uri { origin, path: base } => {
                let inside = match split_uri(rendered) {
                    Some((o, path)) => {
                        o == *origin
                            && path.starts_with(base.as_str())
                            && !path.contains(['?', '#'])
                            && !path.bytes().any(|b| b.is_ascii_control() || b == b' ')
                            && !escapes(path)
                            && !path.split('/').any(dots)
                    }
                    None => false,
                };
                (inside, format!("{origin}{base}"))
            }
        };
        match inside {
            true => Ok(()),
            false => Err(ConfineError::Outside {
                rendered: preview(rendered),
                base,
            }),
        }
    }
}

/// Scheme and authority in lower case, and the rest. The authority must be plain: no user, no white space.
fn split_uri(uri: &str) -> Option<(String, &str)> {
    let (scheme, rest) = uri.split_once("://")?;
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at_checked(end)?;
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"-._~:[]@!$&'()*+,;=%".contains(&b);
    if authority.is_empty() || !authority.bytes().all(plain) {
        return None;
    }
    Some((format!("{scheme}://{authority}").to_ascii_lowercase(), path))
}

/// Whether a path has an escaped `/`, `\` or `%`, or a plain `\`: servers decode some of them before they resolve.
fn escapes(path: &str) -> bool {
    let lower = path.to_ascii_lowercase();
    ["%2f", "%5c", "%25", "\\"].iter().any(|e| lower.contains(e))
}

/// Whether a segment is `..`, escaped or not.
fn dots(segment: &str) -> bool {
    matches!(segment.to_ascii_lowercase().as_str(), ".." | "%2e%2e" | ".%2e" | "%2e.")
}

/// Confines file paths to a base directory.
#[derive(Debug, Clone)]
pub struct PathConfinement {
    base: PathBuf,
    canonical: Option<PathBuf>,
}

impl PathConfinement {
    /// Confines a path template to `base_dir`, or else to the directory of its literal prefix. Returns `None` if there
    /// are no fields and no `base_dir`. Does not touch the file system.
    ///
    /// # Errors
    /// [`ConfinementError`] if there is no such directory, or a literal path is outside it.
    pub fn from_template(
        template: &Template,
        base_dir: Option<&Path>,
    ) -> Result<Option<PathConfinement>, ConfinementError> {
        let base = match base_dir {
            None if !template.has_fields() => return Ok(None),
            Some(dir) if !dir.is_absolute() => {
                return Err(ConfinementError::NotAbsolute(dir.display().to_string()));
            }
            Some(dir) => normalize(dir),
            None => {
                let prefix = template.literal_prefix();
                let folder = prefix.rfind('/').and_then(|i| prefix.get(..=i)).unwrap_or_default();
                let base = normalize(Path::new(folder));
                if !base.is_absolute() {
                    return Err(ConfinementError::NoFolder(template.source().to_owned()));
                }
                if base.parent().is_none() {
                    return Err(ConfinementError::Root(template.source().to_owned()));
                }
                base
            }
        };
        if !template.has_fields() {
            let path = normalize(&base.join(template.source()));
            if !path.starts_with(&base) {
                return Err(ConfinementError::Outside {
                    path: path.display().to_string(),
                    base: base.display().to_string(),
                });
            }
        }
        Ok(Some(PathConfinement { base, canonical: None }))
    }

    /// Returns the base directory.
    pub fn base(&self) -> &Path {
        &self.base
    }

    /// Normalizes a rendered path without touching the file system.
    /// Fails with [`ConfineError`] if it is outside the base directory.
    pub fn check(&self, rendered: &str) -> Result<PathBuf, ConfineError> {
        if rendered.contains('\0') {
            return Err(ConfineError::Nul);
        }
        if rendered.len() > MAX_RENDERED {
            return Err(ConfineError::TooLong(rendered.len()));
        }
        let path = normalize(&self.base.join(rendered));
        match path.starts_with(&self.base) {
            true => Ok(path),
            false => Err(ConfineError::Outside {
                rendered: preview(rendered),
                base: self.base.display().to_string(),
            }),
        }
    }

    /// Creates the parent directories of a path from [`PathConfinement::check`], refusing symbolic links, and returns
    /// the path to open. The last component may still be a link: open it with `O_NOFOLLOW`.
    /// Fails with [`ConfineError::Folder`] if a directory cannot be created or is a link.
    pub fn prepare(&mut self, path: &Path) -> Result<PathBuf, ConfineError> {
        let bad = |p: &Path, e: io::Error| ConfineError::Folder(p.display().to_string(), e.to_string());
        let canonical = match &self.canonical {
            Some(canonical) => {
                // It may have been removed since.
                std::fs::create_dir_all(canonical).map_err(|e| bad(canonical, e))?;
                canonical.clone()
            }
            None => {
                std::fs::create_dir_all(&self.base).map_err(|e| bad(&self.base, e))?;
                self.base.canonicalize().map_err(|e| bad(&self.base, e))?
            }
        };
        self.canonical = Some(canonical.clone());
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(bad(path, io::Error::from(io::ErrorKind::IsADirectory)));
        };
        let mut current = canonical.clone();
        for part in parent.strip_prefix(&self.base).unwrap_or(parent).components() {
            current.push(part);
            match std::fs::symlink_metadata(&current) {
                Ok(m) if m.is_symlink() => return Err(bad(&current, io::Error::other("it is a symbolic link"))),
                Ok(_) => {}
                Err(e) if e.kind() == io::ErrorKind::NotFound => match std::fs::create_dir(&current) {
                    Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(bad(&current, e)),
                    _ => {}
                },
                Err(e) => return Err(bad(&current, e)),
            }
        }
        Ok(current.join(name))
    }
}

/// Removes `.` and `..` lexically, without touching the file system.
pub fn normalize(path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for c in path.components() {
        match c {
            Component::CurDir => {}
            Component::ParentDir => match out.components().next_back() {
                Some(Component::Normal(_)) => {
                    out.pop();
                }
                Some(Component::RootDir) => {}
                _ => out.push(c),
            },
            _ => out.push(c),
        }
    }
    if out.as_os_str().is_empty() {
        out.push(".");
    }
    out
}
