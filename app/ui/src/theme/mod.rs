//! Themes give each role a style at each colour depth. This module holds the built-in themes and resolves inheritance.

mod color;
mod file;
mod resolved;
mod role;

use qd_frame::ColorDepth;
use qd_tty::Color;

pub use color::{contrast_ratio, nearest_indexed, rgb_of};
use file::{ColorName, MaxDepth, RoleStyle, Roles, ThemeFile};
pub use resolved::{Glyphs, Marks, ResolvedTheme, to_rat};
pub(crate) use resolved::{cell, fold, from_rat};
pub use role::{Role, RoleKind, Surface, UnknownRole};

macro_rules! shipped {
    ($($name:literal),* $(,)?) => {
        const SHIPPED: &[(&str, &str)] =
            &[$(($name, include_str!(concat!("../../../../themes/", $name, ".toml"))),)*];
        const NAMES: &[&str] = &[$($name,)*];
    };
}

shipped!(
    "catppuccin-mocha",
    "catppuccin-macchiato",
    "catppuccin-frappe",
    "catppuccin-latte",
    "gruvbox-dark",
    "gruvbox-light",
    "nord",
    "solarized-dark",
    "solarized-light",
    "dracula",
    "tokyo-night",
    "ansi16",
    "mono",
);

/// The parent of the built-in themes. It defines the roles by palette names.
const BASE: &str = include_str!("../../../../themes/base.toml");

/// An error in a theme file, with its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{line}: {what}{}", help.as_ref().map(|h| format!(" \u{2014} {h}")).unwrap_or_default())]
pub struct ThemeError {
    /// The file, as it was named.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The problem.
    pub what: String,
    /// A suggested fix.
    pub help: Option<String>,
}

/// A style for every role, in true colour, in sixteen colours and without colour.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Theme {
    name: String,
    title: String,
    light: bool,
    most: ColorDepth,
    rich: Vec<RoleStyle>,
    ansi16: Vec<RoleStyle>,
    mono: Vec<RoleStyle>,
}

impl Theme {
    /// Returns the names of the built-in themes.
    #[must_use]
    pub fn builtin_names() -> &'static [&'static str] {
        NAMES
    }

    /// Returns the file of a built-in theme.
    #[must_use]
    pub fn builtin_text(name: &str) -> Option<&'static str> {
        if name == "base" {
            return Some(BASE);
        }
        SHIPPED.iter().find(|(n, _)| *n == name).map(|(_, t)| *t)
    }

    /// Returns a built-in theme.
    #[must_use]
    pub fn builtin(name: &str) -> Option<Self> {
        NAMES.iter().find(|n| **n == name)?;
        Self::parse(Self::builtin_text(name)?, &format!("{name}.toml")).ok()
    }

    /// Parses a theme that may inherit from a built-in one. Its name is the file name without `.toml`. Fails with the
    /// first error in the file, with its line and, for a misspelt name, a suggestion.
    pub fn parse(text: &str, file: &str) -> Result<Self, ThemeError> {
        let mut raw = file::read(text, file)?;
        let mut next = raw.inherits.take();
        let mut at = file.to_owned();
        while let Some(parent) = next {
            let Some(parent_text) = Self::builtin_text(&parent.name) else {
                return Err(ThemeError {
                    file: at,
                    line: parent.line,
                    what: format!("parent theme \u{201c}{}\u{201d} not found", parent.name),
                    help: file::offer(file::closest(&parent.name, NAMES.iter().copied())),
                });
            };
            let parent_file = format!("{}.toml", parent.name);
            let mut parent_raw = file::read(parent_text, &parent_file)?;
            next = parent_raw.inherits.take();
            at = parent_file;
            raw.take_missing(parent_raw);
        }
        Self::resolve(raw, file)
    }

    fn resolve(raw: ThemeFile, file: &str) -> Result<Self, ThemeError> {
        let stem = file.rsplit('/').next().unwrap_or(file);
        let name = stem.strip_suffix(".toml").unwrap_or(stem).to_owned();
        let fail = |what: String, help: &str| ThemeError {
            file: file.to_owned(),
            line: 1,
            what,
            help: Some(help.to_owned()),
        };
        let Some(sixteen) = &raw.ansi16 else {
            return Err(fail(
                "the [ansi16] table is missing".into(),
                "define the roles for sixteen colours, or set inherits = \"base\"",
            ));
        };
        let most = match raw.depth {
            None | Some(MaxDepth::True) => ColorDepth::True,
            Some(MaxDepth::Ansi16) => ColorDepth::Ansi16,
            Some(MaxDepth::Mono) => ColorDepth::Mono,
        };
        let ansi16 = resolve_roles(sixteen, "[ansi16]", file, &ansi_color)?;
        let mono = resolve_roles(&raw.mono, "[mono]", file, &|n, f| {
            Err(ThemeError {
                file: f.to_owned(),
                line: n.line,
                what: "styles in [mono] cannot have colours".into(),
                help: Some("use modifiers and underline".into()),
            })
        })?;
        let rich = if most == ColorDepth::True {
            resolve_roles(&raw.roles, "[roles]", file, &|n, f| palette_color(&raw, n, f))?
        } else {
            Vec::new()
        };
        let title = raw.name.clone().unwrap_or_else(|| name.clone());
        Ok(Self {
            name,
            title,
            light: raw.light.unwrap_or(false),
            most,
            rich,
            ansi16,
            mono,
        })
    }

    /// Returns the name that the configuration uses.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the display name.
    #[must_use]
    pub fn title(&self) -> &str {
        &self.title
    }

    /// Returns whether it has a light background.
    #[must_use]
    pub const fn is_light(&self) -> bool {
        self.light
    }

    fn role_style(&self, role: Role, depth: ColorDepth) -> RoleStyle {
        let table = match (depth, self.most) {
            (ColorDepth::Mono, _) | (_, ColorDepth::Mono) => &self.mono,
            (ColorDepth::Ansi16, _) | (_, ColorDepth::Ansi16) => &self.ansi16,
            _ => &self.rich,
        };
        table.get(role.index()).copied().unwrap_or_default()
    }
}

fn resolve_roles(
    roles: &Roles,
    table: &str,
    file: &str,
    find: &dyn Fn(&ColorName, &str) -> Result<Color, ThemeError>,
) -> Result<Vec<RoleStyle>, ThemeError> {
    let mut out = Vec::with_capacity(Role::COUNT);
    for role in Role::ALL {
        let Some(raw) = roles.get(role) else {
            return Err(ThemeError {
                file: file.to_owned(),
                line: 1,
                what: format!("{table} lacks the role \u{201c}{role}\u{201d}"),
                help: Some("add it, or inherits = \"base\"".into()),
            });
        };
        let get = |n: &Option<ColorName>| n.as_ref().map(|n| find(n, &raw.file)).transpose();
        out.push(RoleStyle {
            fg: get(&raw.fg)?,
            bg: get(&raw.bg)?,
            ul: get(&raw.ul)?,
            attrs: raw.attrs,
        });
    }
    Ok(out)
}

fn ansi_color(n: &ColorName, file: &str) -> Result<Color, ThemeError> {
    color::ansi(&n.name).ok_or_else(|| ThemeError {
        file: file.to_owned(),
        line: n.line,
        what: format!("invalid ANSI colour \u{201c}{}\u{201d}", n.name),
        help: file::offer(file::closest(&n.name, color::ansi_names()))
            .or_else(|| Some("expected black, red, …, bright-white, and default".into())),
    })
}

/// Resolves a palette name. Entries may refer to each other.
fn palette_color(raw: &ThemeFile, n: &ColorName, file: &str) -> Result<Color, ThemeError> {
    let (mut name, mut line, mut file) = (n.name.as_str(), n.line, file);
    for _ in 0..=raw.palette.len() {
        let fail = |what: String, help| {
            Err(ThemeError {
                file: file.to_owned(),
                line,
                what,
                help,
            })
        };
        if name.starts_with('#') {
            return match color::hex(name) {
                Some((r, g, b)) => Ok(Color::rgb(r, g, b)),
                None => fail(
                    format!("invalid colour \u{201c}{name}\u{201d}"),
                    Some("write it like \"#1e1e2e\"".into()),
                ),
            };
        }
        if name == "default" {
            return Ok(Color::DEFAULT);
        }
        let Some((next, at)) = raw.palette.get(name) else {
            let near = file::closest(name, raw.palette.keys().map(String::as_str));
            return fail(
                format!("unknown palette entry \u{201c}{name}\u{201d}"),
                file::offer(near),
            );
        };
        (name, line, file) = (&next.name, next.line, at);
    }
    Err(ThemeError {
        file: file.to_owned(),
        line,
        what: format!("the palette entry \u{201c}{}\u{201d} refers to itself", n.name),
        help: None,
    })
}
