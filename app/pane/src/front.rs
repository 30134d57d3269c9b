//! Fronts, and the list of them that a program is built with.

use std::{any::Any, env::consts::ARCH};

use qd_recorder::StreamFormat;

use crate::PaneKind;

/// Something besides panes that a front adds, such as commands. Its user finds it by type, with [`Fronts::extensions`].
pub trait Extension: Any + Sync {}

/// Defines an [`Extension`] with a constructor that takes its fields in order.
#[macro_export]
macro_rules! extension {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)*
        }

        impl $name {
            /// Creates the extension from its fields.
            pub const fn new($($field: $type),*) -> Self {
                Self { $($field),* }
            }
        }

        impl $crate::Extension for $name {}
    };
}

impl Extension for qd_bus::EngineDescription {}

/// The panes and the command line of one engine.
#[derive(Clone, Copy)]
pub struct Front {
    kinds: &'static [PaneKind],
    extensions: &'static [&'static dyn Extension],
}

impl Front {
    /// Creates a front.
    pub const fn new(kinds: &'static [PaneKind], extensions: &'static [&'static dyn Extension]) -> Self {
        Self { kinds, extensions }
    }
}

/// One line of [`fronts!`](crate::fronts).
pub struct Engine {
    name: &'static str,
    other_names: &'static [&'static str],
    /// Empty if the build leaves the engine out.
    fronts: &'static [Front],
}

impl Engine {
    #[doc(hidden)]
    pub const fn new(name: &'static str, other_names: &'static [&'static str], fronts: &'static [Front]) -> Self {
        Self {
            name,
            other_names,
            fronts,
        }
    }
}

/// Lists a program's fronts, one engine on each line: `"feature" ["other name", …] => FRONT, …;`.
///
/// The fronts are included if the calling crate has that feature. Otherwise a pane kind, command or program with one of
/// the names is refused with a message that names the feature. A subcommand's name includes its parents.
#[macro_export]
macro_rules! fronts {
    ($($feature:literal $([$($name:literal),*])? => $($(#[$condition:meta])* $front:path),+;)*) => {
        $crate::Fronts::new(&[$($crate::Engine::new(
            $feature,
            &[$($($name),*)?],
            &[$(#[cfg(feature = $feature)] $(#[$condition])* $front),+],
        )),*])
    };
}

/// The engines of a program, with the fronts of those that it is built with.
#[derive(Clone, Copy, Default)]
pub struct Fronts(&'static [Engine]);

impl std::fmt::Debug for Fronts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|engine| engine.name)).finish()
    }
}

impl Fronts {
    #[doc(hidden)]
    pub const fn new(engines: &'static [Engine]) -> Self {
        Self(engines)
    }

    fn all(self) -> impl Iterator<Item = &'static Front> + Clone {
        self.0.iter().flat_map(|engine| engine.fronts)
    }

    /// Returns the kinds of panes, sorted by name.
    pub fn kinds(self) -> Vec<&'static PaneKind> {
        let mut kinds = Vec::from_iter(self.all().flat_map(|front| front.kinds));
        kinds.sort_by_key(|kind| kind.name);
        kinds.dedup_by_key(|kind| kind.name);
        kinds
    }

    /// Returns the kind of pane with this name.
    pub fn kind(self, name: &str) -> Option<&'static PaneKind> {
        self.all().flat_map(|front| front.kinds).find(|kind| kind.name == name)
    }

    /// Returns the extensions of one type, in the order of the list.
    pub fn extensions<T: Extension>(self) -> impl Iterator<Item = &'static T> + Clone {
        let all = self.all().flat_map(|front| front.extensions);
        all.filter_map(|extension| (*extension as &dyn Any).downcast_ref())
    }

    /// Returns the streams of the kinds that have a [`PaneKind::history`].
    pub fn history_streams(self) -> Vec<StreamFormat> {
        self.kinds().into_iter().filter_map(|kind| kind.history).collect()
    }

    /// Returns the streams that a bundle includes: each [`PaneKind::history`] and [`PaneKind::facts`].
    pub fn exported_streams(self) -> Vec<StreamFormat> {
        self.kinds()
            .into_iter()
            .flat_map(|kind| [kind.history, kind.facts])
            .flatten()
            .collect()
    }

    /// Returns whether panes of this kind have a [`PaneKind::history`].
    pub fn has_history(self, kind: &str) -> bool {
        self.kind(kind).is_some_and(|kind| kind.history.is_some())
    }

    /// Returns the engines that the build leaves out, sorted, by the names of their cargo features.
    pub fn missing_engines(self) -> Vec<&'static str> {
        let missing = self.0.iter().filter(|engine| engine.fronts.is_empty());
        let mut names = Vec::from_iter(missing.map(|engine| engine.name));
        names.sort_unstable();
        names
    }

    /// Returns the engine of a pane kind, command or program. Most are named after their engine.
    pub fn engine_of(self, name: &str) -> &str {
        let has_kind = |front: &Front| front.kinds.iter().any(|kind| kind.name == name);
        let built = self.0.iter().find(|engine| engine.fronts.iter().any(has_kind));
        let engine = built.or_else(|| self.0.iter().find(|engine| engine.other_names.contains(&name)));
        engine.map_or(name, |engine| engine.name)
    }

    /// Returns why a pane kind, command or program cannot be used, if the build leaves its engine out.
    pub fn missing_engine_error(self, name: &str) -> Option<String> {
        let feature = self.engine_of(name);
        let mut missing = self.0.iter().filter(|engine| engine.fronts.is_empty());
        let engine = missing.find(|engine| engine.name == feature)?;
        if feature == "vm" && ARCH != "x86_64" {
            return Some(format!("microVMs are unsupported on {ARCH}: they need x86-64"));
        }
        // A smaller feature may provide the pane that has this one's name.
        let part = self.kind(feature).and(engine.other_names.first()).unwrap_or(&feature);
        Some(format!(
            "this build of qd has no {part} engine: build it with `--features {feature}`"
        ))
    }
}

#[cfg(test)]
#[allow(unreachable_pub, reason = "`extension!` defines public types")]
mod tests {
    use super::*;

    extension! {
        /// A value to look up.
        Label {
            /// Its text.
            text: &'static str,
        }
    }

    const fn kind(name: &'static str) -> PaneKind {
        PaneKind::new(name, "", |_, _| Err(crate::Refused(String::new())))
    }

    const SHARED: Front = Front::new(&[kind("shared")], &[]);
    const ZETA: Front = Front::new(&[kind("zeta")], &[&Label::new("first"), &Label::new("second")]);
    const ALPHA: Front = Front::new(&[kind("alpha")], &[&Label::new("third")]);
    const FRONTS: Fronts = Fronts::new(&[
        Engine::new("omega", &["shared", "om"], &[]),
        Engine::new("zeta", &[], &[ZETA, SHARED]),
        Engine::new("alpha", &[], &[ALPHA, SHARED]),
        Engine::new("beta", &[], &[]),
    ]);

    #[test]
    fn kinds_are_sorted_and_extensions_keep_their_order() {
        let kinds = Vec::from_iter(FRONTS.kinds().into_iter().map(|kind| kind.name));
        assert_eq!(kinds, ["alpha", "shared", "zeta"]);
        let labels = Vec::from_iter(FRONTS.extensions::<Label>().map(|label| label.text));
        assert_eq!(labels, ["first", "second", "third"]);
    }

    #[test]
    fn the_missing_part_of_an_engine_is_named() {
        const PARTIAL: Fronts = Fronts::new(&[
            Engine::new("alpha", &["rest", "alpha run"], &[]),
            Engine::new("alpha-viewer", &[], &[ALPHA]),
        ]);
        let expected = "this build of qd has no rest engine: build it with `--features alpha`";
        assert_eq!(PARTIAL.missing_engine_error("alpha run").as_deref(), Some(expected));
        assert_eq!(PARTIAL.missing_engine_error("alpha"), None);
    }

    #[test]
    fn only_the_names_of_a_missing_engine_are_refused() {
        assert_eq!(FRONTS.missing_engines(), ["beta", "omega"]);
        for name in ["omega", "om"] {
            let expected = "this build of qd has no omega engine: build it with `--features omega`";
            assert_eq!(FRONTS.missing_engine_error(name).as_deref(), Some(expected));
        }
        for name in ["alpha", "shared", "unknown"] {
            assert_eq!(FRONTS.missing_engine_error(name), None, "{name}");
        }
        assert_eq!(FRONTS.engine_of("shared"), "zeta");
    }
}
