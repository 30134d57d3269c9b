//! Recognizes the single messages about failing hardware, file-system errors and full tables.

use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use qd_core::Severity;

use super::ReportKind;
use super::grammar::starts_with_any;

/// A kernel message about failing hardware, a file-system error or a full table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// [`ReportKind::Hardware`], [`ReportKind::Filesystem`] or [`ReportKind::TableFull`].
    pub kind: ReportKind,
    /// The device as the message names it (`sdb1`, `nvme0`, `ata3`, `memory`), a file server, or the table
    /// (`nf_conntrack`).
    pub subject: String,
    /// A warning for a corrected error or degraded service, and otherwise an error.
    pub severity: Severity,
}

// In all lists, alternatives are separated by `|`.

/// A phrase, and the table that it reports as full.
const TABLES: [(&str, &str); 13] = [
    ("conntrack: table full", "nf_conntrack"),
    ("conntrack: expectation table full", "nf_conntrack_expect"),
    ("ndisc_cache: neighbor table overflow", "ndisc_cache"),
    ("neighbor table overflow|neighbour table overflow", "arp_cache"),
    ("dst cache overflow|route cache is full", "route cache"),
    ("vfs: file-max limit", "file-max"),
    ("time wait bucket table overflow", "tcp_max_tw_buckets"),
    (
        "too many orphaned sockets|too many of orphaned sockets",
        "tcp_max_orphans",
    ),
    ("tcp: out of memory|out of socket memory", "tcp_mem"),
    ("possible syn flooding on port", "SYN queue"),
    ("fork rejected by pids controller", "pids.max"),
    (
        "audit: backlog limit exceeded|kauditd hold queue overflow",
        "audit backlog",
    ),
    ("swiotlb buffer is full", "swiotlb"),
];
const FILESYSTEMS: &str = "ext2-fs|ext3-fs|ext4-fs|xfs|btrfs|f2fs-fs|fat-fs|exfat-fs|ntfs|squashfs|erofs|ubifs|\
    bcachefs|gfs2|ocfs2|reiserfs|nilfs|udf-fs|jffs2|jbd2|jbd:";
const FILESYSTEM_ERRORS: &str = "error |error:|error,|errs:|corrupt|critical|csum failed|verify failed|\
    transaction aborted|mount failed|open_ctree failed|xfs_repair|allocation failed|data will be lost|index full|\
    potential data loss|bad geometry|io failed";
const FILESYSTEM_WARNINGS: &str = "error count since|initial error at|last error at|fs with errors|error corrected|\
    not properly unmounted";
/// Phrases about a device or file system that is no longer usable.
const OUTAGES: &str = "remounting filesystem read-only|set read-only|forced readonly|emergency read only|\
    has been shut down|shutting down filesystem|disabling device|device offlined|fallen off the bus";
/// The beginnings of messages, the phrases that make them failures, and where they name the device.
const HARDWARE: [(&str, &str, Subject); 22] = {
    use Subject::{After, Fixed, Origin};
    [
        ("", " error, dev ", After(", dev ")),
        ("buffer i/o error on ", "", After(" on device | on dev ")),
        ("read-error on swap|write-error on swap", "", Fixed("swap")),
        (
            "sd ",
            "medium error|hardware error|aborted command|unrecovered read|failed result|timing out command|offline device|\
          device offlined",
            After(" ["),
        ),
        (
            "ata",
            "exception emask|failed command|error: {|reset failed|failed to identify|revalidation failed|qc timeout|\
          limiting sata link",
            Origin,
        ),
        (
            "nvme",
            " timeout, |controller is down|device not ready|removing after probe|disabling device|error (sct",
            Origin,
        ),
        ("mmc", "timeout waiting|error -|card stuck", Origin),
        (
            "md/raid",
            "disk failure on|read error|not enough operational",
            After("failure on |:"),
        ),
        ("device-mapper: multipath", "failing path", After(" path ")),
        ("connection", "detected conn error|ping timeout", Origin),
        (
            "megaraid|mpt|hpsa|aacraid|smartpqi",
            "fault state|fault_state|lockup|controller is offline",
            Origin,
        ),
        ("edac ", " ce | ue ", Origin),
        ("memory failure: |mce: uncorrected|mce: killing", "", Fixed("memory")),
        ("", "[hardware error]", Fixed("machine check")),
        (
            "cpu|mce: cpu",
            "temperature above threshold|temperature is above threshold",
            Fixed("cpu"),
        ),
        (
            "",
            "critical temperature reached|undervoltage detected|under-voltage detected|over-current condition",
            Origin,
        ),
        ("", "pcie bus error|aer: device recovery failed|pcie link lost", Origin),
        (
            "",
            "error received: |error message received from ",
            After("received: id=|received: |received from "),
        ),
        (
            "",
            "netdev watchdog: |unit hang|tx timeout|tx_timeout|tx hang|transmit timed out",
            Origin,
        ),
        ("nvrm: ", "xid (|fallen off the bus", After("(pci:|gpu at |gpu ")),
        (
            "",
            "gpu hang|gpu reset begin|gpu lockup|*error* ring |host controller not responding|hc died",
            Origin,
        ),
        (
            "usb ",
            "device descriptor read|device not accepting address|unable to enumerate",
            Origin,
        ),
    ]
};
const HARDWARE_WARNINGS: &str = " corrected|=corrected| correctable|=correctable| ce |above threshold|voltage|\
    completion polled|limiting sata|events logged|usb ";
/// Errors of empty drives, and of optional commands that a device lacks.
const HARMLESS: &str = "dev fd0|device fd0|dev sr|device sr|operation not supported error|(discard)|(write_zeroes)";

/// Finds the phrases that are failures whatever a message starts with. Most messages have none.
static UNANCHORED: LazyLock<Option<AhoCorasick>> = LazyLock::new(|| {
    let hardware = HARDWARE.iter().filter(|rule| rule.0.is_empty()).map(|rule| rule.1);
    let lists = TABLES.iter().map(|rule| rule.0).chain(hardware);
    // The default, a DFA, is larger and slower to build.
    let mut builder = AhoCorasick::builder();
    builder.kind(Some(AhoCorasickKind::ContiguousNFA));
    builder.build(lists.flat_map(|list| list.split('|'))).ok()
});

/// The position of a device's name in a message.
#[derive(Clone, Copy)]
enum Subject {
    Fixed(&'static str),
    /// The word after the first of these markers that occurs, or else the origin.
    After(&'static str),
    /// The last word of `DRIVER DEVICE: `.
    Origin,
}

/// A message, and its copy in lower case for matching. Offsets are the same in both.
struct Message<'a> {
    text: &'a str,
    lower: String,
}

impl<'a> Message<'a> {
    fn has(&self, phrases: &str) -> bool {
        phrases.split('|').any(|phrase| self.lower.contains(phrase))
    }

    fn word_after(&self, markers: &str) -> Option<&'a str> {
        let start = markers
            .split('|')
            .find_map(|marker| Some(self.lower.find(marker)? + marker.len()))?;
        let word = self.text[start..].split([' ', ',', ')', ']', '\'', ';']).next()?;
        Some(word.trim_end_matches([':', '.'])).filter(|word| !word.is_empty())
    }

    fn origin(&self) -> &'a str {
        let Some((head, _)) = self.text.split_once(": ") else {
            return "system";
        };
        match head.rsplit(' ').next().unwrap_or(head) {
            "WATCHDOG" => self.word_after(": ").unwrap_or(head),
            // `ata3.00` is the drive on the port `ata3`, and messages alternate between them.
            name if name.starts_with("ata") => name.split('.').next().unwrap_or(name),
            name => name.trim_matches(['[', ']']),
        }
    }

    fn full_table(&self) -> Option<Failure> {
        let (_, table) = TABLES.iter().find(|(phrases, _)| self.has(phrases))?;
        let is_warning = self.has("sending cookies|time wait bucket|audit");
        Some(Failure::new(ReportKind::TableFull, table, is_warning))
    }

    fn filesystem(&self) -> Option<Failure> {
        // Btrfs prints its lifetime counters when it mounts.
        let mut is_warning = self.has("btrfs info") && self.has("errs:");
        let subject = if starts_with_any(&self.lower, FILESYSTEMS) {
            is_warning |= self.has(FILESYSTEM_WARNINGS);
            let is_failure = is_warning || self.has(FILESYSTEM_ERRORS) || self.has(OUTAGES);
            let markers = if self.lower.starts_with("jbd") {
                "superblock for | on "
            } else {
                "(device |fsid=|ntfs3: |("
            };
            is_failure.then(|| self.word_after(markers).or(self.text.split([' ', ':']).next()))??
        } else if self.lower.starts_with("aborting journal on device ") {
            self.word_after(" device ")?
        } else if starts_with_any(&self.lower, "nfs: |cifs|lockd: ") && self.has("not responding|has not responded") {
            self.word_after("server |\\\\")?
        } else if self.lower.starts_with("warning: pool '") && self.has("suspended") {
            self.word_after("'")?
        } else if self.lower.starts_with("device-mapper: thin") && self.has("out-of-data-space|read-only mode|fail") {
            self.word_after("thin: ")?
        } else {
            return None;
        };
        // A journal is named after its device and its inode, which is 8.
        let is_journal = starts_with_any(&self.lower, "jbd|aborting");
        let device = subject
            .strip_suffix("-8")
            .filter(|device| is_journal && *device != "dm");
        Some(Failure::new(
            ReportKind::Filesystem,
            device.unwrap_or(subject),
            is_warning,
        ))
    }

    fn hardware(&self, has_unanchored: bool) -> Option<Failure> {
        let mut rules = HARDWARE.iter().filter(|rule| has_unanchored || !rule.0.is_empty());
        let (.., subject) =
            rules.find(|(starts, phrases, _)| starts_with_any(&self.lower, starts) && self.has(phrases))?;
        let device = match *subject {
            Subject::Fixed(name) => name,
            Subject::After(markers) => self.word_after(markers).unwrap_or_else(|| self.origin()),
            Subject::Origin => self.origin(),
        };
        // Most lines of a machine check are details, which do not show whether it was corrected.
        let is_warning = if self.has("[hardware error]") {
            !self.has("uncorrect|fatal|exception|recoverable")
        } else {
            self.has(HARDWARE_WARNINGS) && !self.has("not correctable")
        };
        // A frame such as `e1000_tx_timeout+0x1/0x2` is no message.
        (!self.has(HARMLESS) && !self.has("+0x")).then(|| Failure::new(ReportKind::Hardware, device, is_warning))
    }
}

impl Failure {
    fn new(kind: ReportKind, subject: &str, is_warning: bool) -> Failure {
        Failure {
            kind,
            subject: subject.to_owned(),
            severity: if is_warning { Severity::Warn } else { Severity::Error },
        }
    }

    /// Classifies one message, given without its prefix. The caller must check that it comes from the kernel.
    pub fn classify(message: &str) -> Option<Failure> {
        let text = message.trim();
        // Audit records quote names that any process can choose.
        if starts_with_any(text, "audit: type=|type=") || text.ends_with(" callbacks suppressed") {
            return None;
        }
        let message = Message {
            text,
            lower: text.to_ascii_lowercase(),
        };
        let has_unanchored = UNANCHORED
            .as_ref()
            .is_none_or(|phrases| phrases.is_match(&message.lower));
        (has_unanchored.then(|| message.full_table()).flatten())
            .or_else(|| message.filesystem())
            .or_else(|| message.hardware(has_unanchored))
    }

    /// Returns the first of the gravest messages, and its failure.
    pub(super) fn gravest<'a>(messages: &[&'a str]) -> Option<(&'a str, Failure)> {
        let failures = messages
            .iter()
            .rev()
            .filter_map(|text| Some((*text, Failure::classify(text)?)));
        failures.max_by_key(|(text, failure)| {
            let lower = text.to_ascii_lowercase();
            (failure.severity, Message { text, lower }.has(OUTAGES))
        })
    }

    /// Returns the name of the subject's field in filters and JSON.
    pub(crate) fn subject_label(&self) -> &'static str {
        if self.kind == ReportKind::TableFull {
            "table"
        } else {
            "device"
        }
    }
}
