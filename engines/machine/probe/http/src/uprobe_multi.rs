//! Uprobes through the `uprobe_multi` links of Linux 6.6. aya chooses the kind of link by a program's section, and
//! qd needs both kinds for one program.
//!
//! Closing a uprobe's perf event waits for several RCU grace periods under a global lock. Ten of them take most of a
//! second, in which the process still traps. Links take no such lock, and remove their breakpoints before they wait.

use std::{
    collections::{HashMap, HashSet},
    error::Error,
    ffi::CString,
    io,
    os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd},
};

use aya::{maps::MapInfo, programs::ProgramInfo};
use aya_obj::generated::{
    BPF_F_UPROBE_MULTI_RETURN, bpf_attach_type::BPF_TRACE_UPROBE_MULTI, bpf_cmd, bpf_prog_type::BPF_PROG_TYPE_KPROBE,
};
use bytemuck::{Pod, Zeroable};

/// The kernel keeps this many bytes of the name of a map or a program.
const NAME_BYTES: usize = 15;

/// The start of `union bpf_attr` for `BPF_PROG_LOAD`.
#[derive(Clone, Copy, Default, Pod, Zeroable)]
#[repr(C)]
struct LoadRequest {
    prog_type: u32,
    insn_cnt: u32,
    insns: u64,
    license: u64,
    log: [u64; 2],
    kern_version: u32,
    prog_flags: u32,
    prog_name: [u8; NAME_BYTES + 1],
    prog_ifindex: u32,
    expected_attach_type: u32,
    prog_btf_fd: RawFd,
    func_info_rec_size: u32,
    func_info: u64,
    func_info_cnt: u32,
    line_info_rec_size: u32,
}

/// `union bpf_attr` for `BPF_LINK_CREATE`, with its member `uprobe_multi`.
#[derive(Clone, Copy, Default, Pod, Zeroable)]
#[repr(C)]
struct LinkRequest {
    prog_fd: RawFd,
    target_fd: RawFd,
    attach_type: u32,
    link_flags: u32,
    path: u64,
    offsets: u64,
    ref_ctr_offsets: u64,
    cookies: u64,
    cnt: u32,
    flags: u32,
    pid: u32,
    padding: u32,
}

/// Runs a command of bpf(2) that returns a new descriptor.
///
/// # Safety
///
/// `request` must have the command's layout, and ask for no output such as a log.
#[allow(unsafe_code)]
unsafe fn bpf(command: bpf_cmd, request: &mut [u8]) -> io::Result<OwnedFd> {
    // SAFETY: the kernel writes at most to `request` itself, and checks the addresses in it that it reads.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command as u32, request.as_mut_ptr(), request.len()) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(result as RawFd) })
}

fn short_name(name: &str) -> &[u8] {
    &name.as_bytes()[..name.len().min(NAME_BYTES)]
}

/// Copies of uprobe programs that can be linked. They share the maps of the originals.
pub(crate) struct MultiPrograms(HashMap<&'static str, OwnedFd>);

impl MultiPrograms {
    /// Loads programs of `object` again, since their attach type is fixed when they are loaded. Needs CAP_SYS_ADMIN.
    #[allow(unsafe_code)]
    pub(crate) fn load(object: &[u8], originals: &[(&'static str, ProgramInfo)]) -> Result<Self, Box<dyn Error>> {
        let mut map_fds = HashMap::new();
        for (_, original) in originals {
            for id in original.map_ids()?.unwrap_or_default() {
                let map = MapInfo::from_id(id)?;
                map_fds.insert(map.name().to_vec(), map.fd()?);
            }
        }
        let btf_id = originals.first().and_then(|(_, original)| original.btf_id());
        let mut request = [btf_id.ok_or("the programs have no BTF")?];
        // SAFETY: the request of this command is an ID.
        let btf = unsafe { bpf(bpf_cmd::BPF_BTF_GET_FD_BY_ID, bytemuck::bytes_of_mut(&mut request)) }?;

        let mut object = aya_obj::Object::parse(object)?;
        object.relocate_btf(&qd_probe_loader::kernel_btf()?)?;
        let text_sections: HashSet<_> = object.functions.keys().map(|(section, _)| *section).collect();
        let maps = std::mem::take(&mut object.maps);
        // A map that the originals do not use is only in programs that are not loaded here.
        let fd = |name: &str| map_fds.get(short_name(name)).map_or(-1, |fd| fd.as_fd().as_raw_fd());
        let maps = maps.iter().map(|(name, map)| (name.as_str(), fd(name), map));
        object.relocate_maps(maps, &text_sections)?;
        object.relocate_calls(&text_sections)?;

        let mut programs = HashMap::new();
        for (name, _) in originals {
            let program = object.programs.get(*name);
            let function = program.and_then(|program| object.functions.get(&program.function_key()));
            let function = function.ok_or("program not found")?;
            let func_info = function.func_info.func_info_bytes();
            let mut request = LoadRequest {
                prog_type: BPF_PROG_TYPE_KPROBE as u32,
                insn_cnt: function.instructions.len() as u32,
                insns: function.instructions.as_ptr() as u64,
                license: object.license.as_ptr() as u64,
                expected_attach_type: BPF_TRACE_UPROBE_MULTI as u32,
                prog_btf_fd: btf.as_raw_fd(),
                func_info_rec_size: function.func_info_rec_size as u32,
                func_info: func_info.as_ptr() as u64,
                func_info_cnt: function.func_info.len() as u32,
                ..LoadRequest::default()
            };
            request.prog_name[..short_name(name).len()].copy_from_slice(short_name(name));
            // SAFETY: `LoadRequest` has this command's layout, and `log` is zero.
            let fd = unsafe { bpf(bpf_cmd::BPF_PROG_LOAD, bytemuck::bytes_of_mut(&mut request)) }?;
            programs.insert(*name, fd);
        }
        Ok(Self(programs))
    }

    /// Attaches a program to the functions at these file offsets, until the link is closed. `pid` 0 is all processes.
    #[allow(unsafe_code)]
    pub(crate) fn link(
        &self,
        program: &str,
        is_return: bool,
        path: &str,
        offsets: &[u64],
        pid: u32,
    ) -> io::Result<OwnedFd> {
        let path = CString::new(path)?;
        let mut request = LinkRequest {
            prog_fd: self.0.get(program).ok_or(io::ErrorKind::NotFound)?.as_raw_fd(),
            attach_type: BPF_TRACE_UPROBE_MULTI as u32,
            path: path.as_ptr() as u64,
            offsets: offsets.as_ptr() as u64,
            cnt: offsets.len() as u32,
            flags: if is_return { BPF_F_UPROBE_MULTI_RETURN } else { 0 },
            pid,
            ..LinkRequest::default()
        };
        // SAFETY: `LinkRequest` has this command's layout, which has no output.
        unsafe { bpf(bpf_cmd::BPF_LINK_CREATE, bytemuck::bytes_of_mut(&mut request)) }
    }
}
