// SPDX-License-Identifier: MIT OR GPL-2.0
// Executed programs, failed calls of execve, and exits of processes.
#include "cost.h"

#define MAX_PATH 1024
#define MAX_ARGUMENT_BYTES 4096
#define MAX_FAILED_ARGUMENTS 32
#define SIGNAL_GROUP_EXIT 4
#define EEXIST 17

enum { EXEC, EXIT };

struct linux_binprm {
	const char *filename;
} RELOCATED;

const volatile struct {
	s32 execve, execveat;
} calls = {};

struct process_event {
	struct header header;
	u64 start_time;
	u32 parent;
	s32 result; // the negated error of execve, or the wait status
	u32 path_length;
	u32 is_truncated;
};

// The path and the arguments each end in a NUL. The spare room lets the verifier see that no write overflows.
struct exec_event {
	struct process_event process;
	char text[MAX_PATH + 2 * MAX_ARGUMENT_BYTES];
};

struct process_key {
	u64 start_time;
	u64 pid;
};

// Each program has its own buffer, since one may preempt the other.
enum { SUCCESS_BUFFER, FAILURE_BUFFER };
MAP(scratch, PERCPU_ARRAY, u32, struct exec_event, 2);
MAP(exited, LRU_HASH, struct process_key, u8, 4096);

static __always_inline void fill_process(struct process_event *event, u32 kind, struct task_struct *task, s32 result)
{
	fill_header(&event->header, kind, task);
	event->start_time = BPF_CORE_READ(task, group_leader, start_time);
	event->parent = task_pid(BPF_CORE_READ(task, real_parent));
	event->result = result;
	event->path_length = 0;
	event->is_truncated = false;
}

SEC("tp_btf/sched_process_exec")
int exec_success(u64 *ctx)
{
	struct task_struct *task = current_task();
	struct linux_binprm *binary = (void *)ctx[2];
	u32 buffer = SUCCESS_BUFFER;
	struct exec_event *event = bpf_map_lookup_elem(&scratch, &buffer);
	if (!event || !is_target(task))
		return 0;
	MEASURE_COST;
	fill_process(&event->process, EXEC, task, 0);
	u64 path_length = bpf_probe_read_kernel_str(event->text, MAX_PATH, BPF_CORE_READ(binary, filename));
	if (path_length > MAX_PATH)
		path_length = 0;
	event->process.path_length = path_length;
	u64 start = BPF_CORE_READ(task, mm, arg_start), length = BPF_CORE_READ(task, mm, arg_end) - start;
	event->process.is_truncated = length > MAX_ARGUMENT_BYTES;
	barrier_var(length);
	if (length > MAX_ARGUMENT_BYTES)
		length = MAX_ARGUMENT_BYTES;
	if (bpf_probe_read_user(event->text + path_length, length, (void *)start)) {
		length = 0;
		event->process.is_truncated = true;
	}
	submit(event, sizeof(event->process) + path_length + length);
	return 0;
}

// Appends one argument at `offset`. Returns its length with the NUL, or 0 if it is unreadable or there is no room.
__noinline u64 append_argument(u64 offset, u64 address)
{
	u32 buffer = FAILURE_BUFFER;
	struct exec_event *event = bpf_map_lookup_elem(&scratch, &buffer);
	if (!event || offset >= MAX_PATH + MAX_ARGUMENT_BYTES)
		return 0;
	long length = bpf_probe_read_user_str(event->text + offset, MAX_ARGUMENT_BYTES, (void *)address);
	return length < 0 ? 0 : length;
}

SEC("tp_btf/sys_exit")
int exec_failure(u64 *ctx)
{
	count_syscall();
	struct pt_regs *regs = (void *)ctx[0];
	if ((s64)ctx[1] >= 0)
		return 0;
	s32 number = syscall_number(regs);
	if (number != calls.execve && number != calls.execveat)
		return 0;
	struct task_struct *task = current_task();
	u32 buffer = FAILURE_BUFFER;
	struct exec_event *event = bpf_map_lookup_elem(&scratch, &buffer);
	if (!event || !is_target(task) || is_compat_syscall(task))
		return 0;
	MEASURE_COST;
	bool has_directory = number == calls.execveat;
	u64 first = syscall_argument(regs, 0), second = syscall_argument(regs, 1), third = syscall_argument(regs, 2);
	u64 *arguments = (void *)(has_directory ? third : second);
	fill_process(&event->process, EXEC, task, ctx[1]);
	u64 used = bpf_probe_read_user_str(event->text, MAX_PATH, (void *)(has_directory ? second : first));
	if (used > MAX_PATH)
		used = 0;
	event->process.path_length = used;
	event->process.is_truncated = true;
#pragma nounroll
	for (u32 i = 0; i <= MAX_FAILED_ARGUMENTS; i++) {
		u64 address;
		if (bpf_probe_read_user(&address, sizeof(address), arguments + i))
			break;
		if (!address) {
			event->process.is_truncated = false;
			break;
		}
		u64 length = i < MAX_FAILED_ARGUMENTS ? append_argument(used, address) : 0;
		used += length;
		if (!length || length == MAX_ARGUMENT_BYTES)
			break;
	}
	barrier_var(used);
	if (used <= sizeof(event->text))
		submit(event, sizeof(event->process) + used);
	return 0;
}

SEC("tp_btf/sched_process_exit")
int process_exit(u64 *ctx)
{
	struct task_struct *task = current_task();
	struct signal_struct *group = BPF_CORE_READ(task, signal);
	if (BPF_CORE_READ(group, live.counter) || !is_target(task))
		return 0;
	MEASURE_COST;
	bool is_group_exit = BPF_CORE_READ(group, flags) & SIGNAL_GROUP_EXIT;
	s32 status = is_group_exit ? BPF_CORE_READ(group, group_exit_code) : BPF_CORE_READ(task, exit_code);
	struct process_event event;
	fill_process(&event, EXIT, task, status);
	// Threads that exit together can each see that none is left.
	struct process_key key = { event.start_time, event.header.pid };
	u8 present = 1;
	if ((int)bpf_map_update_elem(&exited, &key, &present, BPF_NOEXIST) != -EEXIST)
		submit(&event, sizeof(event));
	return 0;
}
