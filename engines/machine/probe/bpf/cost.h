// SPDX-License-Identifier: MIT OR GPL-2.0
// The time that a probe's programs take, for `qd_probe_loader::Throttle`.
#pragma once

#include "probe.h"

// Reading the clock twice costs as much as a short run, so only one run in this many is timed. It is a power of two.
#define TIMED_RUN_RATIO 16
// A run that seems to take longer was preempted.
#define MAX_RUN_NANOS 200000
// A program cannot time the way to a system call's tracepoint and back. It takes 130 to 180 ns in a virtual machine on
// a 2 GHz Xeon, and less on faster hardware.
#define SYSCALL_HOOK_NANOS 130
#define COUNTED_SYSCALL_RATIO 64

// `Throttle` in loader/src/throttle.rs reads this.
struct cost {
	u64 nanos;
	u64 uprobe_calls; // their traps happen outside the programs
};

MAP(cost, PERCPU_ARRAY, u32, struct cost, 1);

static __always_inline struct cost *own_cost(void)
{
	u32 zero = 0;
	return bpf_map_lookup_elem(&cost, &zero);
}

// This and `stop_timer` are global, so that their branches do not multiply the paths that the verifier follows.
__noinline u64 start_timer(void)
{
	return bpf_get_prandom_u32() % TIMED_RUN_RATIO ? 0 : bpf_ktime_get_ns();
}

__noinline int stop_timer(u64 start)
{
	struct cost *cost = start ? own_cost() : NULL;
	if (!cost)
		return 0;
	u64 nanos = bpf_ktime_get_ns() - start;
	__sync_fetch_and_add(&cost->nanos, (nanos < MAX_RUN_NANOS ? nanos : MAX_RUN_NANOS) * TIMED_RUN_RATIO);
	return 0;
}

static __always_inline void drop_timer(u64 *start)
{
	stop_timer(*start);
}

// Adds the rest of the enclosing block to the cost. Put it after the checks that reject untraced processes.
#define MEASURE_COST u64 timer __attribute__((cleanup(drop_timer), unused)) = start_timer()

// Adds the fixed cost of a traced process's system call. Call it first at `sys_exit`. Without a target it adds nothing,
// since the sum over a large machine would exceed the budget although no process is noticeably slowed.
__noinline int count_syscall(void)
{
	bool has_target = settings.has_pid || settings.cgroup_id || settings.uid != ANY_UID;
	if (!has_target || bpf_get_prandom_u32() % COUNTED_SYSCALL_RATIO || !is_target(current_task()))
		return 0;
	struct cost *cost = own_cost();
	if (cost)
		__sync_fetch_and_add(&cost->nanos, SYSCALL_HOOK_NANOS * COUNTED_SYSCALL_RATIO);
	return 0;
}

static __always_inline void count_uprobe_call(void)
{
	struct cost *cost = own_cost();
	if (cost)
		__sync_fetch_and_add(&cost->uprobe_calls, 1);
}
