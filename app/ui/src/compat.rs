//! Former names of exported items.

/// The former name of [`ResolvedTheme`](crate::ResolvedTheme).
#[deprecated(note = "renamed to `ResolvedTheme`")]
pub type Look = crate::ResolvedTheme;
