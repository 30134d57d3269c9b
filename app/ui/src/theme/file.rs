//! Parses theme files, keeping the position of each value for error messages.
//!
//! A file has these parts:
//!
//! ```toml
//! name = "Harbour"            # the display name
//! variant = "dark"            # or "light"
//! inherits = "base"           # another theme, whose palette and roles are taken where this file has none
//! depth = "true"              # the highest depth: "true", "ansi16" or "mono"
//!
//! [palette]
//! slate = "#1e1e2e"           # a colour, or the name of another palette entry
//!
//! [roles]                     # true colour and 256 colours
//! "text.error" = "red"        # a foreground, or a table:
//! "search.match" = { fg = "slate", bg = "sun", underline = { style = "curly", color = "red" }, modifiers = ["bold"] }
//!
//! [ansi16]                    # the same on sixteen colours, by their ANSI names
//! [mono]                      # the same without colour: modifiers only
//! ```

use std::{collections::HashMap, ops::Range};

use qd_tty::{Attrs, Color, Underline};
use toml::de::{DeTable, DeValue};

use super::{Role, ThemeError, color};

/// A role's style in a theme. `None` inherits from the surface that it is drawn on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct RoleStyle {
    pub(super) fg: Option<Color>,
    pub(super) bg: Option<Color>,
    pub(super) ul: Option<Color>,
    pub(super) attrs: Attrs,
}

/// A colour's name, and where it was written.
#[derive(Debug, Clone)]
pub(super) struct ColorName {
    pub(super) name: String,
    pub(super) line: usize,
}

/// A role's style with unresolved colour names.
#[derive(Debug, Clone, Default)]
pub(super) struct RawStyle {
    pub(super) fg: Option<ColorName>,
    pub(super) bg: Option<ColorName>,
    pub(super) ul: Option<ColorName>,
    pub(super) attrs: Attrs,
    pub(super) file: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MaxDepth {
    True,
    Ansi16,
    Mono,
}

pub(super) type Roles = HashMap<Role, RawStyle>;

/// A theme file as read, before its parent is merged in.
#[derive(Debug, Default)]
pub(super) struct ThemeFile {
    pub(super) name: Option<String>,
    pub(super) light: Option<bool>,
    pub(super) depth: Option<MaxDepth>,
    pub(super) inherits: Option<ColorName>,
    pub(super) palette: HashMap<String, (ColorName, String)>,
    pub(super) roles: Roles,
    pub(super) ansi16: Option<Roles>,
    pub(super) mono: Roles,
}

impl ThemeFile {
    pub(super) fn take_missing(&mut self, parent: Self) {
        self.light = self.light.or(parent.light);
        self.depth = self.depth.or(parent.depth);
        for (k, v) in parent.palette {
            self.palette.entry(k).or_insert(v);
        }
        let fill = |mine: &mut Roles, theirs: Roles| {
            for (k, v) in theirs {
                mine.entry(k).or_insert(v);
            }
        };
        fill(&mut self.roles, parent.roles);
        fill(&mut self.mono, parent.mono);
        if let Some(theirs) = parent.ansi16 {
            fill(self.ansi16.get_or_insert_default(), theirs);
        }
    }
}

/// Returns the most similar known name, if any is similar enough.
pub(super) fn closest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    known
        .map(|k| (strsim::jaro_winkler(word, k), k))
        .filter(|(s, _)| *s >= 0.75)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, k)| k)
}

pub(super) fn offer(name: Option<&str>) -> Option<String> {
    name.map(|n| format!("did you mean \u{201c}{n}\u{201d}?"))
}

struct Reader<'a> {
    /// The offsets of the text's newlines.
    line_ends: Vec<usize>,
    file: &'a str,
}

const TOP: &[&str] = &[
    "name", "variant", "inherits", "depth", "palette", "roles", "ansi16", "mono",
];
const STYLE_KEYS: &[&str] = &["fg", "bg", "underline", "modifiers"];
const MODIFIERS: &[(&str, Attrs)] = &[
    ("bold", Attrs::BOLD),
    ("dim", Attrs::DIM),
    ("italic", Attrs::ITALIC),
    ("reverse", Attrs::REVERSE),
    ("strike", Attrs::STRIKE),
    ("overline", Attrs::OVERLINE),
];
const UNDERLINES: &[(&str, Underline)] = &[
    ("line", Underline::Single),
    ("double", Underline::Double),
    ("curly", Underline::Curly),
    ("dotted", Underline::Dotted),
    ("dashed", Underline::Dashed),
];

impl Reader<'_> {
    fn line(&self, span: Range<usize>) -> usize {
        self.line_ends.partition_point(|end| *end < span.start) + 1
    }

    fn error(&self, span: Range<usize>, what: String, help: Option<String>) -> ThemeError {
        ThemeError {
            file: self.file.to_owned(),
            line: self.line(span),
            what,
            help,
        }
    }

    /// A word of a fixed set.
    fn word<T: Copy>(
        &self,
        value: &DeValue<'_>,
        span: Range<usize>,
        what: &str,
        known: &[(&str, T)],
    ) -> Result<T, ThemeError> {
        let s = self.string(value, span.clone(), what)?;
        known.iter().find(|(n, _)| *n == s).map(|(_, v)| *v).ok_or_else(|| {
            let names: Vec<_> = known.iter().map(|(n, _)| *n).collect();
            let help = offer(closest(s, names.iter().copied()));
            self.error(
                span,
                format!("invalid {what} \u{201c}{s}\u{201d}"),
                help.or_else(|| Some(format!("known: {}", names.join(", ")))),
            )
        })
    }

    fn string<'v>(&self, value: &'v DeValue<'_>, span: Range<usize>, what: &str) -> Result<&'v str, ThemeError> {
        value
            .as_str()
            .ok_or_else(|| self.error(span, format!("{what} must be a string, not {}", value.type_str()), None))
    }

    fn table<'v, 'i>(
        &self,
        value: &'v DeValue<'i>,
        span: Range<usize>,
        what: &str,
    ) -> Result<&'v DeTable<'i>, ThemeError> {
        value
            .as_table()
            .ok_or_else(|| self.error(span, format!("{what} must be a table, not {}", value.type_str()), None))
    }

    fn named(&self, value: &DeValue<'_>, span: Range<usize>) -> Result<ColorName, ThemeError> {
        let name = self.string(value, span.clone(), "a colour")?.to_owned();
        Ok(ColorName {
            name,
            line: self.line(span),
        })
    }

    fn look(&self, value: &DeValue<'_>, span: Range<usize>) -> Result<RawStyle, ThemeError> {
        let mut look = RawStyle {
            file: self.file.to_owned(),
            ..RawStyle::default()
        };
        if value.is_str() {
            look.fg = Some(self.named(value, span)?);
            return Ok(look);
        }
        for (key, v) in self.table(value, span, "a style")?.iter() {
            let (k, at) = (key.get_ref().as_ref(), v.span());
            let v = v.get_ref();
            match k {
                "fg" => look.fg = Some(self.named(v, at)?),
                "bg" => look.bg = Some(self.named(v, at)?),
                "underline" => self.underline(v, at, &mut look)?,
                "modifiers" => {
                    let Some(items) = v.as_array() else {
                        let what = format!("modifiers must be a list, not {}", v.type_str());
                        return Err(self.error(at, what, Some("write it like [\"bold\"]".into())));
                    };
                    for item in items {
                        look.attrs |= self.word(item.get_ref(), item.span(), "modifier", MODIFIERS)?;
                    }
                }
                _ => {
                    let help = offer(closest(k, STYLE_KEYS.iter().copied()));
                    return Err(self.error(key.span(), format!("unknown style key \u{201c}{k}\u{201d}"), help));
                }
            }
        }
        Ok(look)
    }

    fn underline(&self, value: &DeValue<'_>, span: Range<usize>, look: &mut RawStyle) -> Result<(), ThemeError> {
        let mut style = Underline::Single;
        if value.is_str() {
            style = self.word(value, span, "underline style", UNDERLINES)?;
        } else {
            for (key, v) in self.table(value, span, "an underline")?.iter() {
                match key.get_ref().as_ref() {
                    "style" => style = self.word(v.get_ref(), v.span(), "underline style", UNDERLINES)?,
                    "color" => look.ul = Some(self.named(v.get_ref(), v.span())?),
                    k => {
                        let help = offer(closest(k, ["style", "color"].into_iter()));
                        return Err(self.error(key.span(), format!("unknown underline key \u{201c}{k}\u{201d}"), help));
                    }
                }
            }
        }
        look.attrs = look.attrs.with_underline(style);
        Ok(())
    }

    fn roles(&self, value: &DeValue<'_>, span: Range<usize>, what: &str) -> Result<Roles, ThemeError> {
        let mut roles = Roles::new();
        for (key, v) in self.table(value, span, what)?.iter() {
            let k = key.get_ref().as_ref();
            let Ok(role) = k.parse::<Role>() else {
                let help = if v.get_ref().is_table() && Role::ALL.iter().any(|r| r.name().starts_with(&format!("{k}.")))
                {
                    Some("put a role's name in quotes, like \"pane.frame\"".into())
                } else {
                    offer(closest(k, Role::ALL.iter().map(|r| r.name())))
                };
                return Err(self.error(key.span(), format!("unknown role \u{201c}{k}\u{201d}"), help));
            };
            roles.insert(role, self.look(v.get_ref(), v.span())?);
        }
        Ok(roles)
    }

    fn palette(&self, value: &DeValue<'_>, span: Range<usize>, raw: &mut ThemeFile) -> Result<(), ThemeError> {
        for (key, v) in self.table(value, span, "[palette]")?.iter() {
            let named = self.named(v.get_ref(), v.span())?;
            if named.name.starts_with('#') && color::hex(&named.name).is_none() {
                let what = format!("invalid colour \u{201c}{}\u{201d}", named.name);
                return Err(self.error(v.span(), what, Some("write it like \"#1e1e2e\"".into())));
            }
            raw.palette
                .insert(key.get_ref().as_ref().to_owned(), (named, self.file.to_owned()));
        }
        Ok(())
    }
}

pub(super) fn read(text: &str, file: &str) -> Result<ThemeFile, ThemeError> {
    let line_ends = text.match_indices('\n').map(|(at, _)| at).collect();
    let r = Reader { line_ends, file };
    let table =
        DeTable::parse(text).map_err(|e| r.error(e.span().unwrap_or(0..0), e.message().trim().to_owned(), None))?;
    let mut raw = ThemeFile::default();
    for (key, value) in table.get_ref().iter() {
        let at = value.span();
        let v = value.get_ref();
        match key.get_ref().as_ref() {
            "name" => raw.name = Some(r.string(v, at, "name")?.to_owned()),
            "variant" => raw.light = Some(r.word(v, at, "variant", &[("dark", false), ("light", true)])?),
            "inherits" => raw.inherits = Some(r.named(v, at)?),
            "depth" => {
                let known = [
                    ("true", MaxDepth::True),
                    ("ansi16", MaxDepth::Ansi16),
                    ("mono", MaxDepth::Mono),
                ];
                raw.depth = Some(r.word(v, at, "depth", &known)?);
            }
            "palette" => r.palette(v, at, &mut raw)?,
            "roles" => raw.roles = r.roles(v, at, "[roles]")?,
            "ansi16" => raw.ansi16 = Some(r.roles(v, at, "[ansi16]")?),
            "mono" => raw.mono = r.roles(v, at, "[mono]")?,
            k => {
                let what = format!("unknown theme key \u{201c}{k}\u{201d}");
                let help = if Role::ALL.iter().any(|role| role.name() == k) {
                    Some("put roles in the [roles] table".into())
                } else {
                    offer(closest(k, TOP.iter().copied()))
                };
                return Err(r.error(key.span(), what, help));
            }
        }
    }
    Ok(raw)
}
