//! Checkpoint encoding of the parser, including an unfinished sequence or character.

use crate::{
    RestoreError,
    codec::{Reader, put, put_bytes, put_len},
    vt::parser::{OSC_MAX, PARAMS_MAX, Parser, State},
};

const STATES: [State; 11] = [
    State::Ground,
    State::Escape,
    State::EscapeInter,
    State::Csi,
    State::CsiInter,
    State::CsiIgnore,
    State::Osc,
    State::Dcs,
    State::DcsInter,
    State::DcsBody,
    State::Swallow,
];

pub(super) fn save(p: &Parser, out: &mut Vec<u8>) {
    put_bytes(out, &p.utf8[..p.utf8_len]);
    let state = STATES.iter().position(|s| *s == p.state).unwrap_or(0);
    put_len(out, state);
    if p.state == State::Ground {
        return;
    }
    out.push(u8::from(p.next_is_sub) | u8::from(p.overfull) << 1 | u8::from(p.text_overfull) << 2);
    put(out, u64::from(p.param));
    out.push(p.last);
    put_bytes(out, &p.inter[..p.inter_len]);
    put(out, u64::from(p.params.sub));
    put_len(out, p.params.len);
    for v in &p.params.values[..p.params.len] {
        put(out, u64::from(*v));
    }
    if matches!(p.state, State::Osc | State::DcsBody) {
        put_bytes(out, &p.text);
    }
}

/// Appends the bytes that bring a new parser into this one's state. An unfinished DCS (a query or an image) or an
/// oversized sequence becomes one that is read to its end and dropped.
pub(super) fn write_unfinished(p: &Parser, out: &mut Vec<u8>) {
    let inter = &p.inter[..p.inter_len];
    match p.state {
        State::Ground => out.extend_from_slice(&p.utf8[..p.utf8_len]),
        State::Escape | State::EscapeInter => out.extend([b"\x1b", inter].concat()),
        State::Csi | State::CsiInter if !p.overfull => {
            out.extend_from_slice(b"\x1b[");
            // Private markers come before the parameters, intermediates after them.
            out.extend(inter.iter().filter(|b| **b >= 0x3c));
            let done = p.params.values[..p.params.len].iter().enumerate();
            let done = done.map(|(i, value)| (*value, p.params.sub >> i & 1 == 1));
            let open = (p.last != 0).then_some((p.param, p.next_is_sub));
            for (i, (value, sub)) in done.chain(open).enumerate() {
                out.extend((i > 0).then_some(if sub { b':' } else { b';' }));
                out.extend(value.to_string().bytes());
            }
            out.extend(inter.iter().filter(|b| **b < 0x3c));
        }
        State::Csi | State::CsiInter | State::CsiIgnore => out.extend_from_slice(b"\x1b[ 0"),
        State::Osc if p.text_overfull => out.extend_from_slice(b"\x1b];"),
        State::Osc => out.extend([b"\x1b]", p.text.as_slice()].concat()),
        State::Dcs | State::DcsInter | State::DcsBody | State::Swallow => out.extend_from_slice(b"\x1b_"),
    }
}

pub(super) fn load(r: &mut Reader<'_>) -> Result<Parser, RestoreError> {
    let mut p = Parser::new();
    let utf8 = r.bytes(3)?;
    // The buffered bytes must be an incomplete UTF-8 character.
    let cut = |e: std::str::Utf8Error| e.valid_up_to() == 0 && e.error_len().is_none();
    r.check(utf8.is_empty() || std::str::from_utf8(utf8).is_err_and(cut))?;
    p.utf8[..utf8.len()].copy_from_slice(utf8);
    p.utf8_len = utf8.len();
    p.state = STATES[r.len(STATES.len() - 1)?];
    if p.state == State::Ground {
        return Ok(p);
    }
    let flags = r.byte()?;
    p.next_is_sub = flags & 1 != 0;
    p.overfull = flags & 2 != 0;
    p.text_overfull = flags & 4 != 0;
    p.param = r.u16()?;
    p.last = r.byte()?;
    let inter = r.bytes(p.inter.len())?;
    p.inter[..inter.len()].copy_from_slice(inter);
    p.inter_len = inter.len();
    p.params.sub = r.u32()?;
    p.params.len = r.count(PARAMS_MAX)?;
    for i in 0..p.params.len {
        p.params.values[i] = r.u16()?;
    }
    if matches!(p.state, State::Osc | State::DcsBody) {
        p.text = r.bytes(OSC_MAX)?.to_vec();
    }
    Ok(p)
}
