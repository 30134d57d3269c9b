//! Rewrites a module so that another thread can stop it, for guests that never have to resume.
//!
//! An epoch check may call the host, so Cranelift keeps a loop's variables on the stack around it. That makes tight
//! loops up to 2.7 times slower. A poll only reads a byte and traps if it is zero. The bytes are in a memory that is
//! added after the module's own, so no index changes. The module is validated first, so it cannot name that memory.
//!
//! A new memory is zero, so no code runs until the host has the means to stop it. That includes the functions which a
//! failed instantiation leaves in an imported table.

use wasm_encoder::{BlockType, Encode, ExportKind, InstructionSink, MemArg, MemArgTarget, MemoryType, SectionId};
use wasmparser::{BinaryReader, FunctionBody, Operator, Parser, Payload, Validator, WasmFeatures};
use wasmtime::{Error, Result};

/// The name under which a polled module exports the memory that it polls. The host fills it with ones to let the
/// instance run, and with zeros to stop it.
pub const POLL_MEMORY_EXPORT: &str = "qd:poll";
/// The size of that memory.
pub const POLL_MEMORY_BYTES: usize = 1 << 16;
/// The name under which a polled module exports its start function, if it has one. The host has to call it.
pub const START_EXPORT: &str = "qd:start";

/// Part of the cache key. Change it with the output of [`instrument`].
pub(crate) const VERSION: &[u8] = b"polled-2";

const HEADER_BYTES: usize = 8;
/// The sections that follow the memory section. Those from the fourth on also follow the export section.
const LATER_SECTIONS: [SectionId; 8] = [
    SectionId::Tag,
    SectionId::Global,
    SectionId::Export,
    SectionId::Start,
    SectionId::Element,
    SectionId::DataCount,
    SectionId::Code,
    SectionId::Data,
];

struct Section {
    id: u8,
    content: Vec<u8>,
}

/// Returns the index of each export of a core module among the items of its kind, where imports come first.
pub fn export_indexes(source: &[u8]) -> Result<Vec<u32>> {
    Ok(exports(source)?.iter().map(|export| export.index).collect())
}

fn exports(source: &[u8]) -> Result<Vec<wasmparser::Export<'_>>> {
    for payload in Parser::new(0).parse_all(source) {
        if let Payload::ExportSection(section) = payload? {
            return Ok(section.into_iter().collect::<wasmparser::Result<Vec<_>>>()?);
        }
    }
    Ok(Vec::new())
}

/// Validates a core module, and adds a poll to each function, loop and bulk operation.
pub(crate) fn instrument(source: &[u8]) -> Result<Vec<u8>> {
    let types = Validator::new_with_features(WasmFeatures::WASM3).validate_all(source)?;
    let memory_index = types.as_ref().memory_count();
    for export in exports(source)? {
        if [POLL_MEMORY_EXPORT, START_EXPORT].contains(&export.name) {
            return Err(Error::msg(format!("the export name `{}` is reserved", export.name)));
        }
    }
    let mut reader = BinaryReader::new(source, 0);
    let mut module = reader.read_bytes(HEADER_BYTES)?.to_vec();
    let mut sections = Vec::new();
    let mut start = None;
    while !reader.eof() {
        let id = reader.read_u8()?;
        let mut content = reader.read_reader()?;
        if id == u8::from(SectionId::Start) {
            start = Some(content.read_var_u32()?);
        } else if id == u8::from(SectionId::Code) {
            let content = instrument_code(content, memory_index)?;
            sections.push(Section { id, content });
        } else {
            let content = content.read_bytes(content.bytes_remaining())?.to_vec();
            sections.push(Section { id, content });
        }
    }

    let memory = MemoryType {
        minimum: 1,
        maximum: Some(1),
        memory64: false,
        shared: false,
        page_size_log2: None,
    };
    append(&mut sections, SectionId::Memory, &LATER_SECTIONS, &[&memory])?;
    let mut export = |name: &str, kind: ExportKind, index: u32| {
        let fields: [&dyn Encode; 3] = [&name, &kind, &index];
        append(&mut sections, SectionId::Export, &LATER_SECTIONS[3..], &fields)
    };
    export(POLL_MEMORY_EXPORT, ExportKind::Memory, memory_index)?;
    // Instantiation would run the start function before the host has the memory with which to stop it.
    if let Some(function) = start {
        export(START_EXPORT, ExportKind::Func, function)?;
    }

    for section in sections {
        module.push(section.id);
        section.content.as_slice().encode(&mut module);
    }
    Ok(module)
}

/// Adds an entry to a section. A missing section is inserted before the first of `successors`.
fn append(sections: &mut Vec<Section>, id: SectionId, successors: &[SectionId], fields: &[&dyn Encode]) -> Result<()> {
    let id = u8::from(id);
    let is_later = |section: &Section| successors.iter().any(|later| u8::from(*later) == section.id);
    let position = sections
        .iter()
        .position(|section| section.id == id || is_later(section));
    let position = position.unwrap_or(sections.len());
    if sections.get(position).is_none_or(|section| section.id != id) {
        sections.insert(position, Section { id, content: vec![0] });
    }
    let mut entries = BinaryReader::new(&sections[position].content, 0);
    let mut content = Vec::new();
    (entries.read_var_u32()? + 1).encode(&mut content);
    content.extend_from_slice(entries.read_bytes(entries.bytes_remaining())?);
    for field in fields {
        field.encode(&mut content);
    }
    sections[position].content = content;
    Ok(())
}

fn instrument_code(mut section: BinaryReader<'_>, memory_index: u32) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    let count = section.read_var_u32()?;
    count.encode(&mut content);
    for _ in 0..count {
        let body = FunctionBody::new(section.read_reader()?);
        instrument_function(&body, memory_index)?
            .as_slice()
            .encode(&mut content);
    }
    Ok(content)
}

fn instrument_function(body: &FunctionBody<'_>, memory_index: u32) -> Result<Vec<u8>> {
    let mut operators = body.get_operators_reader()?;
    let mut positions = vec![operators.original_position()];
    while !operators.eof() {
        if is_followed_by_poll(&operators.read()?) {
            positions.push(operators.original_position());
        }
    }
    if positions.len() > POLL_MEMORY_BYTES {
        let message = format!("a function with {POLL_MEMORY_BYTES} or more loops and bulk operations is unsupported");
        return Err(Error::msg(message));
    }

    let source = body.as_bytes();
    let mut output = Vec::with_capacity(source.len());
    let mut copied = 0;
    for (index, position) in positions.into_iter().enumerate() {
        let end = (position - body.range().start) as usize;
        output.extend_from_slice(&source[copied..end]);
        copied = end;
        // Each poll reads a byte of its own. Cranelift would replace a second load of one byte with the first's result.
        let address = MemArg {
            offset: index as u64,
            align: 0,
            target: MemArgTarget::Memory(memory_index),
            ordering: None,
        };
        let mut code = InstructionSink::new(&mut output);
        code.i32_const(0).i32_load8_u(address).i32_eqz();
        code.if_(BlockType::Empty).unreachable().end();
    }
    output.extend_from_slice(&source[copied..]);
    Ok(output)
}

/// Returns whether an operator starts a loop, or takes a time that depends on its operands.
fn is_followed_by_poll(operator: &Operator<'_>) -> bool {
    matches!(
        operator,
        Operator::Loop { .. }
            | Operator::MemoryCopy { .. }
            | Operator::MemoryFill { .. }
            | Operator::MemoryInit { .. }
            | Operator::TableCopy { .. }
            | Operator::TableFill { .. }
            | Operator::TableGrow { .. }
            | Operator::TableInit { .. }
            | Operator::ArrayCopy { .. }
            | Operator::ArrayFill { .. }
            | Operator::ArrayInitData { .. }
            | Operator::ArrayInitElem { .. }
            | Operator::ArrayNew { .. }
            | Operator::ArrayNewData { .. }
            | Operator::ArrayNewDefault { .. }
            | Operator::ArrayNewElem { .. }
    )
}
