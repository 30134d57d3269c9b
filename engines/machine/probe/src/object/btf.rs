//! The types in an object's BTF. aya parses them too, but keeps their contents private.

use qd_probe_loader::c_string;

const MAGIC: &[u8] = b"\x9f\xeb\x01";
/// The longest chain of nested types that is followed. A damaged file can have a cycle.
pub(super) const MAX_DEPTH: usize = 32;
const POINTER_BYTES: usize = 8;

/// An index into a [`TypeTable`].
pub(super) type TypeId = usize;

#[derive(Debug)]
pub(super) struct Type {
    pub(super) name: String,
    pub(super) kind: TypeKind,
}

#[derive(Debug)]
pub(super) enum TypeKind {
    Integer {
        size: usize,
        is_signed: bool,
    },
    Bool,
    Float {
        size: usize,
    },
    Pointer(TypeId),
    Array {
        element: TypeId,
        count: usize,
    },
    Struct {
        size: usize,
        members: Vec<Member>,
    },
    Union {
        size: usize,
        members: Vec<Member>,
    },
    Enum {
        size: usize,
        is_signed: bool,
        variants: Vec<Variant>,
    },
    /// A typedef, qualifier or type tag.
    Alias(TypeId),
    Variable(TypeId),
    /// A section such as `.bss`, whose members are variables.
    Section {
        size: usize,
        members: Vec<Member>,
    },
    /// `void`, a function or a declaration.
    Opaque,
}

#[derive(Debug)]
pub(super) struct Member {
    /// Empty for an anonymous member, and for a section's variable.
    pub(super) name: String,
    pub(super) id: TypeId,
    pub(super) bit_offset: usize,
    /// The width of a bit field, or 0.
    pub(super) bits: usize,
}

#[derive(Debug)]
pub(super) struct Variant {
    pub(super) name: String,
    pub(super) value: u64,
}

#[derive(Debug, Default)]
pub(super) struct TypeTable(Vec<Type>);

struct Reader<'a> {
    rest: &'a [u8],
    strings: &'a [u8],
}

impl Reader<'_> {
    fn word(&mut self) -> Option<usize> {
        let (word, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(u32::from_le_bytes(*word) as usize)
    }

    fn name(&mut self) -> Option<String> {
        let offset = self.word()?;
        Some(c_string(self.strings.get(offset..)?).into_owned())
    }

    fn list<T>(&mut self, count: usize, read: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..count).map(|_| read(self)).collect()
    }

    fn skip(&mut self, words: usize) -> Option<TypeKind> {
        self.rest = self.rest.get(words * 4..)?;
        Some(TypeKind::Opaque)
    }

    fn member(&mut self, has_bit_fields: bool) -> Option<Member> {
        let name = self.name()?;
        let id = self.word()?;
        let offset = self.word()?;
        Some(Member {
            name,
            id,
            bit_offset: if has_bit_fields { offset & 0xff_ffff } else { offset },
            bits: if has_bit_fields { offset >> 24 } else { 0 },
        })
    }

    fn variable(&mut self) -> Option<Member> {
        let id = self.word()?;
        let bit_offset = self.word()? * 8;
        let _size = self.word()?;
        Some(Member {
            name: String::new(),
            id,
            bit_offset,
            bits: 0,
        })
    }

    fn variant(&mut self, is_wide: bool) -> Option<Variant> {
        let name = self.name()?;
        let low = self.word()? as u64;
        let high = if is_wide { self.word()? as u64 } else { 0 };
        let value = high << 32 | low;
        Some(Variant { name, value })
    }

    /// Reads a `struct btf_type` and its data, as the kernel's `Documentation/bpf/btf.rst` defines them.
    fn next_type(&mut self) -> Option<Type> {
        const INT: usize = 1;
        const PTR: usize = 2;
        const ARRAY: usize = 3;
        const STRUCT: usize = 4;
        const UNION: usize = 5;
        const ENUM: usize = 6;
        const FWD: usize = 7;
        const TYPEDEF: usize = 8;
        const RESTRICT: usize = 11;
        const FUNC: usize = 12;
        const FUNC_PROTO: usize = 13;
        const VAR: usize = 14;
        const DATASEC: usize = 15;
        const FLOAT: usize = 16;
        const DECL_TAG: usize = 17;
        const TYPE_TAG: usize = 18;
        const ENUM64: usize = 19;
        const INT_SIGNED: usize = 1 << 24;
        const INT_BOOL: usize = 4 << 24;

        let name = self.name()?;
        let info = self.word()?;
        // One word holds either a size or the ID of another type.
        let size = self.word()?;
        let target = size;
        let count = info & 0xffff;
        let has_flag = info >> 31 == 1;
        let kind = match (info >> 24) & 0x1f {
            INT => match self.word()? {
                encoding if encoding & INT_BOOL != 0 && size == 1 => TypeKind::Bool,
                encoding => TypeKind::Integer {
                    size,
                    is_signed: encoding & INT_SIGNED != 0,
                },
            },
            PTR => TypeKind::Pointer(target),
            ARRAY => {
                let element = self.word()?;
                let _index_type = self.word()?;
                let count = self.word()?;
                TypeKind::Array { element, count }
            }
            STRUCT => {
                let members = self.list(count, |reader| reader.member(has_flag))?;
                TypeKind::Struct { size, members }
            }
            UNION => {
                let members = self.list(count, |reader| reader.member(has_flag))?;
                TypeKind::Union { size, members }
            }
            kind @ (ENUM | ENUM64) => TypeKind::Enum {
                size,
                is_signed: has_flag,
                variants: self.list(count, |reader| reader.variant(kind == ENUM64))?,
            },
            TYPEDEF..=RESTRICT | TYPE_TAG => TypeKind::Alias(target),
            FWD | FUNC => TypeKind::Opaque,
            FUNC_PROTO => self.skip(2 * count)?,
            DECL_TAG => self.skip(1)?,
            VAR => {
                let _linkage = self.word()?;
                TypeKind::Variable(target)
            }
            DATASEC => {
                let members = self.list(count, Self::variable)?;
                TypeKind::Section { size, members }
            }
            FLOAT => TypeKind::Float { size },
            _ => return None,
        };
        Some(Type { name, kind })
    }
}

impl TypeTable {
    /// Parses the contents of a `.BTF` section.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut header = Reader {
            rest: bytes.strip_prefix(MAGIC)?.get(1..)?,
            strings: &[],
        };
        let body = bytes.get(header.word()?..)?;
        let mut next_part = || body.get(header.word()?..)?.get(..header.word()?);
        let mut reader = Reader {
            rest: next_part()?,
            strings: next_part()?,
        };
        let mut table = Self::default();
        // The ID 0 is `void`, which the section leaves out.
        table.add("", TypeKind::Opaque);
        while !reader.rest.is_empty() {
            table.0.push(reader.next_type()?);
        }
        Some(table)
    }

    pub(super) fn add(&mut self, name: &str, kind: TypeKind) -> TypeId {
        let name = name.to_owned();
        self.0.push(Type { name, kind });
        self.0.len() - 1
    }

    pub(super) fn get(&self, id: TypeId) -> Option<&Type> {
        self.0.get(id)
    }

    /// Returns the types with this name.
    pub(super) fn find(&self, name: &str) -> impl Iterator<Item = (TypeId, &TypeKind)> {
        let named = self.0.iter().enumerate().filter(move |(_, entry)| entry.name == name);
        named.map(|(id, entry)| (id, &entry.kind))
    }

    /// Follows aliases and variables to their type.
    pub(super) fn resolve(&self, mut id: TypeId) -> Option<&Type> {
        for _ in 0..MAX_DEPTH {
            let entry = self.get(id)?;
            match entry.kind {
                TypeKind::Alias(target) | TypeKind::Variable(target) => id = target,
                _ => return Some(entry),
            }
        }
        None
    }

    /// Returns the size of a value in bytes.
    pub(super) fn size(&self, mut id: TypeId) -> Option<usize> {
        let mut elements = 1_usize;
        for _ in 0..MAX_DEPTH {
            let size = match self.resolve(id)?.kind {
                TypeKind::Array { element, count } => {
                    elements = elements.checked_mul(count)?;
                    id = element;
                    continue;
                }
                TypeKind::Bool => 1,
                TypeKind::Pointer(_) => POINTER_BYTES,
                TypeKind::Integer { size, .. }
                | TypeKind::Float { size }
                | TypeKind::Struct { size, .. }
                | TypeKind::Union { size, .. }
                | TypeKind::Enum { size, .. }
                | TypeKind::Section { size, .. } => size,
                TypeKind::Alias(_) | TypeKind::Variable(_) | TypeKind::Opaque => return None,
            };
            return elements.checked_mul(size);
        }
        None
    }
}
