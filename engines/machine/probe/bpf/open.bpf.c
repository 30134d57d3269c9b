// SPDX-License-Identifier: MIT OR GPL-2.0
// Calls of open, openat, openat2 and creat. The path is read at the exit, when the kernel has paged it in.
#include "cost.h"

#define PATH_MAX 4096
#define AT_FDCWD -100
#define CREAT_FLAGS 01101

// An architecture without one of these calls has a number that never occurs.
const volatile struct {
	s32 open, openat, openat2, creat;
} calls = {};

struct open_event {
	struct header header;
	u64 flags;
	s32 result;
	s32 directory;
	char path[PATH_MAX];
};

MAP(scratch, PERCPU_ARRAY, u32, struct open_event, 1);

SEC("tp_btf/sys_exit")
int open_exit(u64 *ctx)
{
	count_syscall();
	struct pt_regs *regs = (void *)ctx[0];
	s32 number = syscall_number(regs);
	bool has_directory = number == calls.openat || number == calls.openat2;
	if (!has_directory && number != calls.open && number != calls.creat)
		return 0;
	struct task_struct *task = current_task();
	if (!is_target(task) || is_compat_syscall(task))
		return 0;
	MEASURE_COST;
	u32 zero = 0;
	struct open_event *event = bpf_map_lookup_elem(&scratch, &zero);
	if (!event)
		return 0;
	u64 first = syscall_argument(regs, 0), second = syscall_argument(regs, 1), third = syscall_argument(regs, 2);
	fill_header(&event->header, 0, task);
	event->result = ctx[1];
	event->directory = has_directory ? first : AT_FDCWD;
	if (number == calls.openat2)
		bpf_probe_read_user(&event->flags, sizeof(event->flags), (void *)third);
	else
		event->flags = (u32)(number == calls.creat ? CREAT_FLAGS : has_directory ? third : second);
	// An unreadable path is sent as no bytes, and an empty one as a NUL.
	u64 length = bpf_probe_read_user_str(event->path, PATH_MAX, (void *)(has_directory ? second : first));
	if (length > PATH_MAX)
		length = 0;
	submit(event, offsetof(struct open_event, path) + length);
	return 0;
}
