//! Taint flags, as in `/proc/sys/kernel/tainted` and in reports.

use std::fmt;

/// The letter and meaning of each bit, from `Documentation/admin-guide/tainted-kernels.rst`.
const FLAGS: [(char, &str); 20] = [
    ('P', "proprietary module"),
    ('F', "module was force loaded"),
    ('S', "system is out of specification"),
    ('R', "module was force unloaded"),
    ('M', "machine check exception"),
    ('B', "bad page"),
    ('U', "taint requested by user space"),
    ('D', "earlier oops or BUG"),
    ('A', "ACPI table overridden"),
    ('W', "earlier warning"),
    ('C', "staging driver"),
    ('I', "firmware bug workaround"),
    ('O', "out-of-tree module"),
    ('E', "unsigned module"),
    ('L', "earlier soft lockup"),
    ('K', "live patched"),
    ('X', "distribution-defined taint"),
    ('T', "built with structure randomization"),
    ('N', "in-kernel test was run"),
    ('J', "fwctl debug operation"),
];
/// Stands for any letter that is not in [`FLAGS`].
const UNKNOWN: u64 = 1 << 63;

/// A set of taint flags. It displays as words, such as `out-of-tree module (O), unsigned module (E)`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Taint(pub u64);

impl Taint {
    /// Parses letters such as `G    W  OE`. Red Hat's kernels print their own flags after a row of dashes.
    pub fn from_letters(letters: &str) -> Taint {
        let (upstream, vendor) = letters.split_once('-').unwrap_or((letters, ""));
        let bit = |letter| match FLAGS.iter().position(|flag| flag.0 == letter) {
            Some(index) => 1 << index,
            None if letter == 'G' || !letter.is_ascii_alphabetic() => 0,
            None => UNKNOWN,
        };
        let has_vendor_flag = vendor.contains(|c: char| c.is_ascii_alphabetic());
        let vendor = if has_vendor_flag { UNKNOWN } else { 0 };
        Taint(upstream.chars().map(bit).fold(vendor, |all, bit| all | bit))
    }

    /// Returns the letter and meaning of each flag that is set. Unknown flags appear once, as `?`.
    pub fn flags(self) -> impl Iterator<Item = (char, &'static str)> {
        let known = (0..).zip(FLAGS).filter(move |(bit, _)| self.0 >> bit & 1 == 1);
        let unknown = (self.0 >> FLAGS.len() != 0).then_some(('?', "vendor-specific or unknown flag"));
        known.map(|(_, flag)| flag).chain(unknown)
    }

    /// Returns the letters of the flags that are set.
    pub fn letters(self) -> String {
        self.flags().map(|(letter, _)| letter).collect()
    }
}

impl fmt::Display for Taint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == 0 {
            return f.write_str("not tainted");
        }
        let words = Vec::from_iter(self.flags().map(|(letter, meaning)| format!("{meaning} ({letter})")));
        f.write_str(&words.join(", "))
    }
}
