//! Data types of the emulator's interface: positions, selections, queries and limits.

/// Limits on a terminal's scrollback.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ScrollbackLimits {
    /// Maximum number of lines.
    pub lines: u32,
    /// Maximum bytes of packed text and styles.
    pub bytes: usize,
}

impl Default for ScrollbackLimits {
    fn default() -> Self {
        Self {
            lines: 10_000,
            bytes: 16 << 20,
        }
    }
}

/// A position in the scrollback or on the screen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Pos {
    /// The absolute line number, which new output does not change.
    pub line: u64,
    /// Column, 0-based.
    pub col: u16,
}

/// The shape of a selection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Shape {
    /// From one position to the other, in reading order.
    #[default]
    Stream,
    /// Whole lines.
    Line,
    /// The rectangle between two corners.
    Block,
}

/// Case sensitivity of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Case {
    /// Case matters when the query has a capital letter.
    #[default]
    Smart,
    /// Case matters.
    Sensitive,
    /// Case does not matter.
    Insensitive,
}

/// The syntax of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum QueryKind {
    /// Literal text.
    #[default]
    Literal,
    /// A regular expression.
    Regex,
}

/// Whether a search matches only whole words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WordMatch {
    /// Parts of words also match.
    #[default]
    Part,
    /// Only whole words match.
    Whole,
}

/// A search query.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Query {
    /// The text or pattern.
    pub text: String,
    /// Case sensitivity.
    pub case: Case,
    /// The syntax of `text`.
    pub kind: QueryKind,
    /// Whole-word matching.
    pub words: WordMatch,
}

/// The direction of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Towards newer lines.
    Forward,
    /// Towards older lines.
    Backward,
}

/// A match, as an inclusive range of cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Match {
    /// The first cell.
    pub start: Pos,
    /// The last cell.
    pub end: Pos,
}

/// The number of matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MatchCount {
    /// The exact count.
    Exact(usize),
    /// A lower bound, because counting stopped at the cap.
    AtLeast(usize),
}
