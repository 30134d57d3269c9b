// SPDX-License-Identifier: MIT OR GPL-2.0
// The part of every probe that `qd_probe_loader::Probe` relies on: the target filter, the ring buffer and the count of
// lost events.
#pragma once

#include "kernel.h"

char LICENSE[] SEC("license") = "Dual MIT/GPL";

#define INITIAL_PID_NAMESPACE 0xeffffffc
#define MAX_PID_NAMESPACE_DEPTH 32
#define MAX_CGROUP_DEPTH 32
#define MAX_CGROUP_CONTROLLERS 16
#define ANY_UID 0xffffffff

// `Settings` in loader/src/probe.rs has the same layout.
struct settings {
	u64 cgroup_id; // 0 for any
	u32 cgroup_hierarchy; // 0 for cgroup v2
	u32 pid_namespace;
	u32 own_pid;
	u32 excluded_pid;
	u32 has_pid;
	u32 uid;
	u32 is_arm64;
	u32 syscall_number_offset;
	u32 syscall_argument_offsets[6];
};

const volatile struct settings settings = {};

// The target process and its descendants.
MAP(target_pids, HASH, u32, u8, 1);
MAP(lost_events, PERCPU_ARRAY, u32, u64, 1);

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 4 << 20);
} events SEC(".maps");

// The start of an event. `Header` in loader/src/event.rs has the same layout.
struct header {
	u64 time;
	u32 kind;
	u32 pid;
	u32 tid;
	u32 uid;
	char comm[16];
};

static __always_inline void count_lost(void)
{
	u32 zero = 0;
	u64 *count = bpf_map_lookup_elem(&lost_events, &zero);
	if (count)
		__sync_fetch_and_add(count, 1);
}

// Copies an event to the ring buffer, or counts it as lost and returns false.
static __always_inline bool submit(void *event, u64 size)
{
	if (!bpf_ringbuf_output(&events, event, size, 0))
		return true;
	count_lost();
	return false;
}

static __always_inline struct task_struct *current_task(void)
{
	return (struct task_struct *)bpf_get_current_task();
}

// Returns a pointer as a scalar. After a cast, the verifier would still treat a tracepoint's argument as a pointer.
static __always_inline u64 address_of(void *pointer)
{
	u64 address = 0;
	bpf_probe_read_kernel(&address, sizeof(address), &pointer);
	return address;
}

// Global functions are verified once, not at every call. They take scalars, and read the task through helpers.
__noinline u32 namespace_tid(u64 task)
{
	struct pid *pid = BPF_CORE_READ((struct task_struct *)task, thread_pid);
	u32 level = BPF_CORE_READ(pid, level);
	struct upid *numbers = (void *)pid + FIELD_OFFSET(pid->numbers);
#pragma nounroll
	for (u32 i = 1; i <= MAX_PID_NAMESPACE_DEPTH && i <= level; i++) {
		struct upid number;
		bpf_probe_read_kernel(&number, sizeof(number), numbers + i);
		struct pid_namespace *namespace = number.ns;
		if (BPF_CORE_READ(namespace, ns.inum) == settings.pid_namespace)
			return number.nr;
	}
	return 0;
}

// Returns a thread's ID in qd's pid namespace, or 0 if it is outside.
static __always_inline u32 task_tid(struct task_struct *task)
{
	if (settings.pid_namespace == INITIAL_PID_NAMESPACE)
		return BPF_CORE_READ(task, pid);
	return namespace_tid(address_of(task));
}

// Returns the ID of a thread's process in qd's pid namespace, or 0 if it is outside.
static __always_inline u32 task_pid(struct task_struct *task)
{
	if (settings.pid_namespace == INITIAL_PID_NAMESPACE)
		return BPF_CORE_READ(task, tgid);
	return namespace_tid((u64)BPF_CORE_READ(task, group_leader));
}

static __always_inline u32 task_uid(struct task_struct *task)
{
	return BPF_CORE_READ(task, real_cred, uid.val);
}

// Returns the cgroup of a set in the selected v1 hierarchy.
static __always_inline struct cgroup *cgroup_v1(struct css_set *set)
{
	struct cgroup_subsys_state **states = (void *)set + FIELD_OFFSET(set->subsys);
	u32 count = bpf_core_field_size(set->subsys) / sizeof(*states);
#pragma nounroll
	for (u32 i = 0; i < MAX_CGROUP_CONTROLLERS && i < count; i++) {
		struct cgroup_subsys_state *state;
		bpf_probe_read_kernel(&state, sizeof(state), states + i);
		struct cgroup *cgroup = BPF_CORE_READ(state, cgroup);
		if (BPF_CORE_READ(cgroup, root, hierarchy_id) == settings.cgroup_hierarchy)
			return cgroup;
	}
	return NULL;
}

__noinline int is_in_cgroup(u64 task)
{
	struct css_set *set = BPF_CORE_READ((struct task_struct *)task, cgroups);
	struct cgroup *cgroup = settings.cgroup_hierarchy ? cgroup_v1(set) : BPF_CORE_READ(set, dfl_cgrp);
#pragma nounroll
	for (u32 i = 0; i < MAX_CGROUP_DEPTH && cgroup; i++) {
		if (BPF_CORE_READ(cgroup, kn, id) == settings.cgroup_id)
			return true;
		cgroup = BPF_CORE_READ(cgroup, self.parent, cgroup);
	}
	return false;
}

// Does the work of `is_target` for a caller that has the task's `task_pid`.
static __always_inline bool is_target_with_pid(struct task_struct *task, u32 pid)
{
	if (!pid || pid == settings.own_pid || pid == settings.excluded_pid)
		return false;
	if (settings.has_pid && !bpf_map_lookup_elem(&target_pids, &pid))
		return false;
	if (settings.uid != ANY_UID && task_uid(task) != settings.uid)
		return false;
	return !settings.cgroup_id || is_in_cgroup(address_of(task));
}

// Returns whether a task is traced. The probe itself, the idle task and tasks outside qd's pid namespace never are.
static __always_inline bool is_target(struct task_struct *task)
{
	return is_target_with_pid(task, task_pid(task));
}

// Sets every field of a header. `comm` is the name of the process, not of the thread.
static __always_inline void fill_header(struct header *header, u32 kind, struct task_struct *task)
{
	header->time = bpf_ktime_get_ns();
	header->kind = kind;
	header->pid = task_pid(task);
	header->tid = task_tid(task);
	header->uid = task_uid(task);
	struct task_struct *leader = BPF_CORE_READ(task, group_leader);
	bpf_core_read(header->comm, sizeof(header->comm), &leader->comm);
}

// Returns the number of the current system call, at its entry or exit. Check `is_compat_syscall` before trusting it.
static __always_inline s32 syscall_number(struct pt_regs *regs)
{
	s32 number = -1;
	bpf_probe_read_kernel(&number, sizeof(number), (void *)regs + settings.syscall_number_offset);
	return number;
}

// Returns an argument of the current system call, at its entry or exit. `index` must be a constant from 0 to 5.
static __always_inline u64 syscall_argument(struct pt_regs *regs, u32 index)
{
	u64 value = 0;
	bpf_probe_read_kernel(&value, sizeof(value), (void *)regs + settings.syscall_argument_offsets[index]);
	return value;
}

// Returns whether the current system call is a 32-bit one, whose numbers and registers differ.
static __always_inline bool is_compat_syscall(struct task_struct *task)
{
	const u64 arm64_tif_32bit = 1 << 22;
	const u32 x86_ts_compat = 2;
	if (settings.is_arm64)
		return BPF_CORE_READ(task, thread_info.flags) & arm64_tif_32bit;
	return BPF_CORE_READ(task, thread_info.status) & x86_ts_compat;
}

// Adds the children of traced processes, and removes a reused pid. The loader removes processes that have exited.
SEC("tp_btf/sched_process_fork")
int follow_fork(u64 *ctx)
{
	struct task_struct *parent = (void *)ctx[0], *child = (void *)ctx[1];
	u32 parent_pid = task_pid(parent), pid = task_pid(child);
	u8 present = 1;
	if (pid == parent_pid)
		return 0;
	if (!bpf_map_lookup_elem(&target_pids, &parent_pid))
		bpf_map_delete_elem(&target_pids, &pid);
	else if (bpf_map_update_elem(&target_pids, &pid, &present, BPF_ANY))
		count_lost();
	return 0;
}
