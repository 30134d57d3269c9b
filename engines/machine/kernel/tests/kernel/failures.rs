//! Failing hardware, file-system errors and full tables.

use qd_kernel::{Failure, ReportKind};

use crate::{fold, messages, reports};

/// The kind, subject and severity, or `-`, and then a message.
const MESSAGES: &str = r#"
hardware nvme0 error|nvme nvme0: I/O 12 QID 2 timeout, reset controller
hardware nvme0n1 error|I/O error, dev nvme0n1, sector 2048 op 0x1:(WRITE) flags 0x0 phys_seg 1 prio class 0
hardware sdb error|blk_update_request: critical medium error, dev sdb, sector 9
hardware dm-8 error|Buffer I/O error on dev dm-8, logical block 0, lost async page write
hardware sdb error|sd 2:0:0:0: [sdb] tag#3 Sense Key : Medium Error [current]
hardware 2:0:0:0 error|sd 2:0:0:0: rejecting I/O to offline device
hardware ata3 error|ata3.00: failed command: READ FPDMA QUEUED
hardware sdb1 error|md/raid1:md0: Disk failure on sdb1, disabling device.
hardware MC0 warn|EDAC MC0: 1 CE memory read error on DIMM_A1 (channel:0 slot:0)
hardware MC0 error|EDAC MC0: 1 UE memory read error on DIMM_A1 (channel:0 slot:0)
hardware machine check warn|mce: [Hardware Error]: Machine check events logged
hardware 0000:00:1c.5 warn|pcieport 0000:00:1c.5: PCIe Bus Error: severity=Corrected, type=Physical Layer
hardware 0000:03:00.0 error|pcieport 0000:00:1c.5: AER: Uncorrected (Fatal) error received: 0000:03:00.0
hardware eno1 error|e1000e 0000:00:1f.6 eno1: Detected Hardware Unit Hang:
hardware eth0 error|NETDEV WATCHDOG: eth0 (r8169): transmit queue 0 timed out
hardware 0000:3b:00 error|NVRM: Xid (PCI:0000:3b:00): 79, pid=1, GPU has fallen off the bus.
hardware cpu warn|CPU3: Core temperature above threshold, cpu clock throttled (total events = 1)
filesystem dm-8 error|Aborting journal on device dm-8-8.
filesystem sdb1 error|JBD2: Error -5 detected when updating journal superblock for sdb1-8.
filesystem sdb1 warn|EXT4-fs (sdb1): error count since last fsck: 4
filesystem dm-3 error|XFS (dm-3): log I/O error -5
filesystem sda2 error|BTRFS info (device sda2: state EA): forced readonly
filesystem dm-0 error|BTRFS warning (device dm-0): direct IO failed ino 7
filesystem nas error|nfs: server nas not responding, still trying
filesystem tank error|WARNING: Pool 'tank' has encountered an uncorrectable I/O failure and has been suspended.
table-full nf_conntrack error|nf_conntrack: nf_conntrack: table full, dropping packet
table-full arp_cache error|neighbour: arp_cache: neighbor table overflow!
table-full file-max error|VFS: file-max limit 65536 reached
table-full SYN queue warn|TCP: request_sock_TCP: Possible SYN flooding on port 80. Sending cookies.
-|EXT4-fs (sda1): re-mounted. Opts: errors=remount-ro
-|EXT4-fs (sda1): orphan cleanup on readonly fs
-|XFS (dm-3): Ending clean mount
-|ata2: SATA link down (SStatus 0 SControl 300)
-|nvme nvme0: Shutdown timeout set to 8 seconds
-|I/O error, dev fd0, sector 0 op 0x0:(READ) flags 0x0
-|EDAC MC: Ver: 3.0.0
-|nfs: server nas OK
-|audit: type=1400 audit(1.2:3): name="/tmp/I/O error, dev sda"
"#;

#[test]
fn messages_are_classified_with_their_device_or_table() {
    for (expected, text) in MESSAGES.trim().lines().map(|line| line.split_once('|').unwrap()) {
        let failure = Failure::classify(text);
        let describe = |found: &Failure| format!("{} {} {}", found.kind.as_str(), found.subject, found.severity.name());
        assert_eq!(failure.as_ref().map_or("-".to_owned(), describe), expected, "{text}");
        assert_eq!(reports(text).pop().and_then(|report| report.failure), failure, "{text}");
    }
}

#[test]
fn a_burst_is_one_report_per_device_with_its_gravest_message() {
    let entries = fold(
        "[1.000000] Aborting journal on device sdb1-8.\n[1.100000] I/O error, dev sdb, sector 8\n[1.200000] eth0: up\n\
         [1.300000] EXT4-fs (sdb1): Remounting filesystem read-only\n[4.000000] I/O error, dev sdb, sector 9\n\
         [8.000000] I/O error, dev sdb, sector 10\n",
    );
    assert_eq!(
        messages(&entries),
        [
            "EXT4-fs (sdb1): Remounting filesystem read-only",
            "I/O error, dev sdb, sector 8",
            "eth0: up",
            "I/O error, dev sdb, sector 10"
        ]
    );
    assert_eq!(entries[0].to_json()["device"], "sdb1");
    assert_eq!(
        reports("nf_conntrack: table full, dropping packet\n".repeat(250)).len(),
        3
    );
}

#[test]
fn disk_errors_do_not_cut_another_report() {
    let errors = Vec::from_iter(('a'..='p').map(|disk| format!("I/O error, dev sd{disk}, sector 8\n"))).concat();
    let found = reports(format!(
        "INFO: task db:7 blocked for more than 120 seconds.\n{errors}Call Trace:\n vfs_fsync+0x1/0x2\n"
    ));
    assert_eq!(
        (found[0].kind, found[0].frames.len(), found.len()),
        (ReportKind::HungTask, 1, 17)
    );
}
