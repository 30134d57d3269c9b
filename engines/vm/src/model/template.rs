//! Named CPU templates, as tables of CPUID and MSR bits.
//!
//! Each makes several processor generations look alike, so that snapshots can move between hosts. They expose the same
//! features as Firecracker's templates of the same names.

use crate::model::config::CpuTemplate;
use crate::model::cpu::{Bitmap, CpuConfig, CpuidModifier, MsrModifier, Number, Register, RegisterModifier};

/// The CPU vendor that a template requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vendor {
    /// Intel's.
    Intel,
    /// AMD's.
    Amd,
}

impl Vendor {
    /// Returns the vendor string of CPUID leaf 0 (EBX, EDX, ECX).
    pub const fn name(self) -> &'static [u8; 12] {
        match self {
            Vendor::Intel => b"GenuineIntel",
            Vendor::Amd => b"AuthenticAMD",
        }
    }
}

/// Leaf, subleaf, register, mask and value.
type Row = (u32, u32, Register, u32, u32);

use Register::{Eax, Ebx, Ecx, Edx};

/// Family, model and stepping: all of leaf 1's EAX but its reserved bits.
const VERSION: u32 = 0x0fff_3fff;

/// The base of all T2 templates: Haswell without monitoring, TSX, AVX-512, protection keys or its own clocks.
const T2: &[Row] = &[
    (1, 0, Eax, VERSION, 0x0003_06f2),
    (1, 0, Ecx, 0x0004_cdfc, 0),
    // Machine checks and memory types are always shown.
    (1, 0, Edx, 0xe864_1080, 0x0000_1080),
    (7, 0, Ebx, 0xffef_da14, 0x0000_0200),
    (7, 0, Ecx, 0x4041_5f5e, 0),
    (7, 0, Edx, 0x0000_011c, 0),
    // Hide the XSAVE state of hidden features, and the newer XSAVE variants.
    (0xd, 0, Eax, 0x0000_02f8, 0),
    (0xd, 1, Eax, 0x0000_000e, 0),
];

/// Prefetching for writing, MONITORX, pages of 1 GiB, WBNOINVD.
const INTEL: &[Row] = &[
    (0x8000_0001, 0, Ecx, 0x2000_0100, 0),
    (0x8000_0001, 0, Edx, 0x0400_0000, 0),
    (0x8000_0008, 0, Ebx, 0x0000_0200, 0),
];

/// The same, plus AMD-specific features.
const INTEL_LIKE_AMD: &[Row] = &[
    (0x8000_0001, 0, Ecx, 0x2000_01c0, 0),
    (0x8000_0001, 0, Edx, 0x07c0_0000, 0),
    (0x8000_0008, 0, Ebx, 0x0000_0200, 0),
];

const AMD: &[Row] = &[
    (0x8000_0001, 0, Ecx, 0x2000_01c4, 0),
    (0x8000_0001, 0, Edx, 0x0640_0000, 0),
    (0x8000_0008, 0, Ebx, 0x001c_0205, 0x001c_0004),
];

/// An Ivy Bridge.
const C3: &[Row] = &[
    (1, 0, Eax, VERSION, 0x0003_06e4),
    (1, 0, Ecx, 0x0040_dd3c, 0),
    (1, 0, Edx, 0xa864_1080, 0x0000_1080),
    (7, 0, Ebx, 0xffaf_dd3c, 0),
    (7, 0, Ecx, 0x4041_481e, 0),
    (7, 0, Edx, 0x0000_000c, 0),
    (0xd, 0, Eax, 0x0000_02f8, 0),
    (0xd, 1, Eax, 0x0000_000e, 0),
    (0x8000_0001, 0, Ecx, 0x0000_0120, 0),
    (0x8000_0001, 0, Edx, 0x0400_0000, 0),
];

const NOTHING: &[Row] = &[];

/// `IA32_ARCH_CAPABILITIES`, which lists the vulnerabilities that a processor does not have.
const CAPABILITIES: u32 = 0x10a;

/// Returns a template's vendor and modifiers, or `None` if it changes nothing.
pub fn named(template: CpuTemplate) -> Option<(Vendor, CpuConfig)> {
    let (vendor, tables, capabilities) = match template {
        CpuTemplate::None | CpuTemplate::V1N1 => return None,
        CpuTemplate::C3 => (Vendor::Intel, [C3, NOTHING], None),
        CpuTemplate::T2 => (Vendor::Intel, [T2, INTEL], None),
        CpuTemplate::T2S => (Vendor::Intel, [T2, INTEL], Some((u64::MAX, 0x0c0a_0c4c))),
        CpuTemplate::T2CL => (Vendor::Intel, [T2, INTEL_LIKE_AMD], Some((0xffff_ffff_e2f5_1e00, 0))),
        CpuTemplate::T2A => (Vendor::Amd, [T2, AMD], None),
    };
    let mut config = CpuConfig::default();
    for &(leaf, subleaf, register, filter, value) in tables.into_iter().flatten() {
        let change = RegisterModifier {
            register,
            bitmap: Bitmap { filter, value },
        };
        match config.cpuid_modifiers.last_mut() {
            Some(last) if (last.leaf.0, last.subleaf.0) == (leaf, subleaf) => last.modifiers.push(change),
            _ => config.cpuid_modifiers.push(CpuidModifier {
                leaf: Number(leaf),
                subleaf: Number(subleaf),
                // `KVM_CPUID_FLAG_SIGNIFCANT_INDEX`, for leaves with subleaves.
                flags: u32::from(matches!(leaf, 7 | 0xd)),
                modifiers: vec![change],
            }),
        }
    }
    config.msr_modifiers = capabilities
        .map(|(filter, value)| MsrModifier {
            addr: Number(CAPABILITIES),
            bitmap: Bitmap { filter, value },
        })
        .into_iter()
        .collect();
    Some((vendor, config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_within_what_is_decided() {
        use CpuTemplate::{C3, None, T2, T2A, T2CL, T2S, V1N1};
        assert!(named(None).is_none() && named(V1N1).is_none());
        for t in [C3, T2, T2A, T2CL, T2S] {
            let (_, c) = named(t).unwrap();
            let changes = c.cpuid_modifiers.iter().flat_map(|m| &m.modifiers);
            for b in changes.map(|m| m.bitmap) {
                assert_eq!(b.value & !b.filter, 0, "{t:?}");
            }
            // AVX-512's foundation is never shown, and every leaf comes once.
            let seven = c.cpuid_modifiers.iter().find(|m| m.leaf.0 == 7).unwrap();
            assert_eq!(seven.modifiers[0].bitmap.apply(u32::MAX) >> 16 & 1, 0, "{t:?}");
            let mut leaves: Vec<_> = c.cpuid_modifiers.iter().map(|m| (m.leaf.0, m.subleaf.0)).collect();
            let n = leaves.len();
            leaves.dedup();
            assert_eq!(leaves.len(), n);
        }
    }
}
