//! The executable's entry point on x86-64. It halves the cost of relocation, which is the largest part of a start.
//!
//! Relocation writes to every page of the RELRO segment, some 800 of them. One `MADV_POPULATE_WRITE` copies them all for
//! less than a page fault each. With musl, the C library then relocates as usual. glibc's loader would have done so
//! before any code of ours ran, so `build.rs` gives the table a tag that it ignores, and it is applied here.
//!
//! This is assembly because compiled code may use relocated addresses anywhere. `build.rs` also compiles this file, as a
//! program that shows whether the linker supports it.

#![allow(unsafe_code, reason = "runs before relocation")]

// SAFETY: this writes only what the loader would have written, before any other code of the executable runs. It keeps
// the two registers that `_start` reads, rsp and rdx.
std::arch::global_asm!(
    ".pushsection .text.qd_start, \"ax\", @progbits",
    ".weak _DYNAMIC",
    ".hidden _DYNAMIC",
    ".globl qd_start",
    ".type qd_start, @function",
    "qd_start:",
    "mov r12, rdx",
    // The load address.
    "lea r13, [rip + __ehdr_start]",
    "cmp word ptr [r13 + {E_TYPE}], {ET_DYN}",
    "jne 9f",
    // Finds the program headers of RELRO (r14) and of thread-local storage (r15).
    "xor r14d, r14d",
    "xor r15d, r15d",
    "mov rax, [r13 + {E_PHOFF}]",
    "add rax, r13",
    "movzx ecx, word ptr [r13 + {E_PHNUM}]",
    "2:",
    "cmp dword ptr [rax], {PT_GNU_RELRO}",
    "cmove r14, rax",
    "cmp dword ptr [rax], {PT_TLS}",
    "cmove r15, rax",
    "add rax, {PHDR_SIZE}",
    "loop 2b",
    // Finds the offset (r8) and size (r9) of the table.
    "xor r8d, r8d",
    "xor r9d, r9d",
    "lea rax, [rip + _DYNAMIC]",
    "2:",
    "cmp qword ptr [rax], {DT_ANDROID_RELR}",
    "cmove r8, [rax + 8]",
    "cmp qword ptr [rax], {DT_ANDROID_RELRSZ}",
    "cmove r9, [rax + 8]",
    "add rax, 16",
    "cmp qword ptr [rax], 0",
    "jne 2b",
    // Makes the whole pages of RELRO (rbx, of size rbp) writable and private. A kernel before 5.14 faults them in later.
    "xor ebx, ebx",
    "xor ebp, ebp",
    "test r14, r14",
    "jz 2f",
    "mov rbx, [r14 + {P_VADDR}]",
    "add rbx, r13",
    "mov rbp, [r14 + {P_MEMSZ}]",
    "add rbp, rbx",
    "and rbx, -4096",
    "and rbp, -4096",
    "sub rbp, rbx",
    "2:",
    "mov rdi, rbx",
    "mov rsi, rbp",
    "mov edx, {PROT_READ_WRITE}",
    "mov eax, {SYS_MPROTECT}",
    "syscall",
    "mov edx, {MADV_POPULATE_WRITE}",
    "mov eax, {SYS_MADVISE}",
    "syscall",
    "test r9, r9",
    "jz 9f",
    // An even entry is the offset of a pointer. An odd one has a bit for each of the next 63 words, which start at rdi.
    "add r8, r13",
    "add r9, r8",
    "2:",
    "mov rax, [r8]",
    "btr rax, 0",
    "jc 3f",
    "add [r13 + rax], r13",
    "lea rdi, [r13 + rax + 8]",
    "jmp 5f",
    "3:",
    "bsf rcx, rax",
    "jz 4f",
    "add [rdi + 8 * rcx - 8], r13",
    "lea rcx, [rax - 1]",
    "and rax, rcx",
    "jmp 3b",
    "4:",
    "add rdi, 63 * 8",
    "5:",
    "add r8, 8",
    "cmp r8, r9",
    "jb 2b",
    // The loader has initialised this thread's storage from the image without relocations. The block ends at the
    // thread pointer, less the padding that gives it the image's alignment.
    "test r15, r15",
    "jz 2f",
    "mov rsi, [r15 + {P_VADDR}]",
    "mov rdi, qword ptr fs:[0]",
    "sub rdi, [r15 + {P_MEMSZ}]",
    "mov rax, rdi",
    "sub rax, rsi",
    "mov rcx, [r15 + {P_ALIGN}]",
    "dec rcx",
    "and rax, rcx",
    "sub rdi, rax",
    "add rsi, r13",
    "mov rcx, [r15 + {P_FILESZ}]",
    "rep movsb",
    "2:",
    "mov rdi, rbx",
    "mov rsi, rbp",
    "mov edx, {PROT_READ}",
    "mov eax, {SYS_MPROTECT}",
    "syscall",
    "9:",
    "mov rdx, r12",
    "jmp _start",
    ".size qd_start, . - qd_start",
    ".popsection",
    E_TYPE = const 16,
    ET_DYN = const 3,
    E_PHOFF = const 32,
    E_PHNUM = const 56,
    PHDR_SIZE = const 56,
    P_VADDR = const 16,
    P_FILESZ = const 32,
    P_MEMSZ = const 40,
    P_ALIGN = const 48,
    PT_TLS = const 7,
    PT_GNU_RELRO = const 0x6474_e552,
    DT_ANDROID_RELR = const 0x6fff_e000,
    DT_ANDROID_RELRSZ = const 0x6fff_e001,
    SYS_MPROTECT = const 10,
    SYS_MADVISE = const 28,
    PROT_READ = const 1,
    PROT_READ_WRITE = const 3,
    MADV_POPULATE_WRITE = const 23,
);

/// Panics unless constant, variable and thread-local pointers are relocated, and the constant ones are read-only.
#[cfg_attr(test, test)]
#[allow(dead_code, reason = "the entry point of build.rs's program")]
fn main() {
    use std::{cell::Cell, hint::black_box, sync::Mutex};

    static CONSTANT: [&str; 100] = ["constant"; 100];
    static VARIABLE: Mutex<&str> = Mutex::new("variable");
    thread_local! {
        static LOCAL: Cell<&'static str> = const { Cell::new("local") };
    }
    let local = || LOCAL.with(|cell| black_box(cell).get());
    assert!(black_box(&CONSTANT).iter().all(|text| *text == "constant"));
    assert!(black_box(&VARIABLE).lock().is_ok_and(|text| *text == "variable"));
    assert_eq!(local(), "local");
    assert_eq!(std::thread::spawn(local).join().ok(), Some("local"));
    if cfg!(target_env = "gnu") {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
        let start = |line: &str| usize::from_str_radix(line.split_once('-')?.0, 16).ok();
        let mapping = maps.lines().rfind(|line| start(line) <= Some(CONSTANT.as_ptr().addr()));
        assert!(mapping.is_some_and(|line| line.contains(" r--p ")), "{maps}");
    }
}
