// SPDX-License-Identifier: MIT OR GPL-2.0
// Sends the kernel and user stacks of the running task at each tick of a cpu-clock event. Stacks go through the ring
// buffer instead of a stack map, so that they are resolved while the process lives, and never collide.
#include "probe.h"

#define MAX_FRAMES 127
#define STACK_BYTES (MAX_FRAMES * sizeof(u64))
#define BPF_F_USER_STACK (1 << 8)

struct mm_struct___profile {
	unsigned long start_code;
	unsigned long end_code;
	unsigned long start_stack;
} RELOCATED;

struct task_struct___profile {
	u64 start_boottime;
	u64 self_exec_id;
	struct mm_struct___profile *mm;
} RELOCATED;

// `Sample` in src/profiler.rs has the same layout, up to `frames`.
struct sample {
	struct header header;
	u64 started;
	u64 start_code;
	u64 end_code;
	u64 start_stack;
	u32 execs;
	u32 kernel_frames;
	// The kernel stack and then the user stack, each from its innermost frame. Only the used part is sent.
	u64 frames[2 * MAX_FRAMES];
};

MAP(scratch, PERCPU_ARRAY, u32, struct sample, 1);

// Stores a stack and returns its size in bytes. The barrier keeps the bounds check in a form that the verifier follows.
static __always_inline u64 read_stack(void *ctx, void *frames, u64 flags)
{
	u64 size = bpf_get_stack(ctx, frames, STACK_BYTES, flags);
	asm volatile("" : "+r"(size));
	if (size > STACK_BYTES)
		return 0;
	asm volatile("" : "+r"(size));
	return size;
}

SEC("perf_event")
int sample_stacks(void *ctx)
{
	struct task_struct *task = current_task();
	u32 zero = 0;
	struct sample *sample = bpf_map_lookup_elem(&scratch, &zero);
	if (!sample || !is_target(task))
		return 0;

	struct task_struct___profile *thread = (void *)task, *leader = (void *)BPF_CORE_READ(task, group_leader);
	struct mm_struct___profile *mm = BPF_CORE_READ(thread, mm);
	fill_header(&sample->header, 0, task);
	sample->started = BPF_CORE_READ(leader, start_boottime);
	sample->execs = BPF_CORE_READ(thread, self_exec_id);
	sample->start_code = BPF_CORE_READ(mm, start_code);
	sample->end_code = BPF_CORE_READ(mm, end_code);
	sample->start_stack = BPF_CORE_READ(mm, start_stack);

	u64 size = read_stack(ctx, sample->frames, 0);
	sample->kernel_frames = size / sizeof(u64);
	// Kernel threads have no user stack, and neither has a process that is exiting or in the middle of an exec.
	if (sample->start_code)
		size += read_stack(ctx, (void *)sample->frames + size, BPF_F_USER_STACK);
	submit(sample, __builtin_offsetof(struct sample, frames) + size);
	return 0;
}
