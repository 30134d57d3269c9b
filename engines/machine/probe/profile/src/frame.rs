//! Frame names. They follow flamegraph.pl, which marks kernel code with `_[k]` and JIT code with `_[j]`.

pub(crate) const KERNEL_SUFFIX: &str = "_[k]";
pub(crate) const JIT_SUFFIX: &str = "_[j]";
/// The name of a frame about which nothing is known.
pub(crate) const UNKNOWN: &str = "[unknown]";
/// The file name of executable memory without a file.
pub(crate) const ANONYMOUS: &str = "anonymous";
/// Longer names are cut.
const MAX_NAME_BYTES: usize = 2048;

/// The kind of code in a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    /// A function of a program or library.
    User,
    /// A function of the kernel.
    Kernel,
    /// A function that a JIT compiler generated.
    Jit,
    /// Code without a symbol, named after its file, or a placeholder such as `[truncated]`.
    Unnamed,
}

impl FrameKind {
    /// Splits a frame into its name without the suffix, and its kind.
    #[must_use]
    pub fn split(frame: &str) -> (&str, Self) {
        if let Some(name) = frame.strip_suffix(KERNEL_SUFFIX) {
            (name, Self::Kernel)
        } else if let Some(name) = frame.strip_suffix(JIT_SUFFIX) {
            (name, Self::Jit)
        } else if frame.starts_with('[') && frame.ends_with(']') {
            (frame, Self::Unnamed)
        } else {
            (frame, Self::User)
        }
    }

    /// Returns a lowercase word for tables and filters.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Kernel => "kernel",
            Self::Jit => "jit",
            Self::Unnamed => "unnamed",
        }
    }
}

/// Returns a name that is neither empty nor longer than the limit.
pub(crate) fn bounded(name: &str) -> &str {
    if name.is_empty() {
        UNKNOWN
    } else {
        &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
    }
}
