#!/usr/bin/env python3
"""Marks the exception tables of an object file as code, in place: foldable.py FILE

mold folds two identical functions only if it can fold the tables that they refer to, and it folds only sections of code. Nothing
compares the addresses of these tables. mold's --ignore-data-address-equality would also fold constants whose addresses are
compared, and mimalloc then fails in every new thread.
"""

import mmap
import struct
import sys
from typing import NamedTuple

ELF64_LITTLE_ENDIAN = b"\x7fELF\x02\x01"
# The file header up to e_shoff, e_shnum and e_shstrndx.
FILE_HEADER = struct.Struct("<40xQ12xHH")
SECTION_HEADER = struct.Struct("<IIQQQQIIQQ")
SHF_EXECINSTR = 4
SHN_XINDEX = 0xFFFF
TABLE_PREFIX = b".gcc_except_table."


class Section(NamedTuple):
    name: int
    type: int
    flags: int
    address: int
    offset: int
    size: int
    link: int
    info: int
    alignment: int
    entry_size: int


def mark_tables(data: mmap.mmap) -> None:
    start, count, names_index = FILE_HEADER.unpack_from(data)

    def section(index: int) -> Section:
        return Section(*SECTION_HEADER.unpack_from(data, start + index * SECTION_HEADER.size))

    # Numbers that do not fit in the file header are in the first section's.
    count = count or section(0).size
    names = section(section(0).link if names_index == SHN_XINDEX else names_index).offset
    for index in range(count):
        header = section(index)
        name = names + header.name
        if data[name:name + len(TABLE_PREFIX)] == TABLE_PREFIX:
            SECTION_HEADER.pack_into(data, start + index * SECTION_HEADER.size, *header._replace(flags=header.flags | SHF_EXECINSTR))


def main() -> None:
    with open(sys.argv[1], "r+b") as file, mmap.mmap(file.fileno(), 0) as data:
        if data[:len(ELF64_LITTLE_ENDIAN)] != ELF64_LITTLE_ENDIAN:
            sys.exit(f"{sys.argv[1]}: not a 64-bit little-endian ELF file")
        mark_tables(data)


if __name__ == "__main__":
    main()
