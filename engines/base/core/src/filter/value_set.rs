//! Operands that name many values: a class of statuses such as `5xx`, or a network such as `10.0.0.0/8`.

use std::net::IpAddr;
use std::ops::Range;

use super::ast::{Op, Test};
use crate::record::ValueRef;
use crate::typed::TypedValue;
use crate::units::Number;

#[derive(Debug, Clone)]
pub(super) enum ValueSet {
    Statuses(Range<i128>),
    Network { address: IpAddr, host_bits: u32 },
}

/// Returns an address as a number, and its width in bits.
fn bits(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(address) => (address.to_bits().into(), 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    }
}

impl ValueSet {
    pub(super) fn from_test(test: &Test) -> Option<ValueSet> {
        let text = match test {
            Test::Is(glob) => glob.as_literal()?,
            Test::Compare(Op::Eq | Op::Ne, text) => text,
            _ => return None,
        };
        let statuses = |digits: usize, size: i128| {
            let first = text[..digits].parse::<i128>().ok()? * size;
            Some(ValueSet::Statuses(first..first + size))
        };
        match text.as_bytes() {
            [b'1'..=b'5', b'x' | b'X', b'x' | b'X'] => statuses(1, 100),
            [b'1'..=b'5', b'0'..=b'9', b'x' | b'X'] => statuses(2, 10),
            _ => {
                let (address, prefix) = text.split_once('/')?;
                let address = address.parse().ok()?;
                let host_bits = bits(address).1.checked_sub(prefix.parse().ok()?)?;
                Some(ValueSet::Network { address, host_bits })
            }
        }
    }

    pub(super) fn contains(&self, value: TypedValue<'_>) -> bool {
        match self {
            // A container or key that is called `512` is not a status.
            ValueSet::Statuses(_) if !value.is_inferred() && matches!(value.value(), ValueRef::Str(_)) => false,
            ValueSet::Statuses(range) => matches!(value.number(), Some(Number::Int(n)) if range.contains(&n)),
            ValueSet::Network { address, host_bits } => value.address().is_some_and(|other| {
                let ((own, width), (other, other_width)) = (bits(*address), bits(other));
                width == other_width && (own ^ other).unbounded_shr(*host_bits) == 0
            }),
        }
    }
}

impl Test {
    /// Returns whether the operand is a class of statuses or a network, which values match without containing its text.
    pub fn names_set(&self) -> bool {
        ValueSet::from_test(self).is_some()
    }
}
