// SPDX-License-Identifier: MIT OR GPL-2.0
// Signals that the target sends or receives, its failed calls of kill, and kills by the OOM killer.
#include "cost.h"

#define SIGKILL 9
#define SIGCHLD 17
#define SEND_SIG_NOINFO 0
#define SEND_SIG_PRIV 1
#define SI_USER 0
#define SI_QUEUE -1
#define SI_TKILL -6
#define SI_KERNEL 0x80

enum { FROM_PROCESS, FROM_KERNEL, FAILED, OOM_KILL };

const volatile struct {
	s32 kill, tkill, tgkill;
} calls = {};

struct signal_event {
	struct header sender;
	struct header receiver;
	s32 signal;
	s32 result; // TRACE_SIGNAL_*, or the negated error of kill
};

// The task that the kernel last sent SIGKILL to. The OOM killer marks its victim next, without leaving the CPU.
MAP(last_killed, PERCPU_ARRAY, u32, u64, 1);

static __always_inline void report(u32 kind, struct task_struct *receiver, s32 signal, s32 result)
{
	MEASURE_COST;
	struct signal_event event = { .signal = signal, .result = result };
	fill_header(&event.sender, kind, current_task());
	fill_header(&event.receiver, kind, receiver);
	if (event.receiver.pid != settings.own_pid && (kind != FROM_PROCESS || event.sender.pid != settings.own_pid))
		submit(&event, sizeof(event));
}

SEC("tp_btf/signal_generate")
int signal_sent(u64 *ctx)
{
	s32 signal = ctx[0], code = SI_USER;
	struct task_struct *receiver = (void *)ctx[2];
	// The verifier does not know that this pointer may be a small constant.
	u64 info = 0;
	bpf_probe_read_kernel(&info, sizeof(info), ctx + 1);
	if (info == SEND_SIG_PRIV)
		code = SI_KERNEL;
	else if (info != SEND_SIG_NOINFO)
		bpf_probe_read_kernel(&code, sizeof(code), (void *)info + 8);
	// A timer or a terminal raises its signal in whichever task it interrupted.
	bool has_sender = code == SI_USER || code == SI_QUEUE || code == SI_TKILL || (signal == SIGCHLD && code > 0);
	if (signal == SIGKILL && !has_sender) {
		u32 zero = 0;
		u64 address = (u64)receiver;
		bpf_map_update_elem(&last_killed, &zero, &address, BPF_ANY);
	}
	if (is_target(receiver) || (has_sender && is_target(current_task())))
		report(has_sender ? FROM_PROCESS : FROM_KERNEL, receiver, signal, ctx[4]);
	return 0;
}

SEC("tp_btf/mark_victim")
int oom_kill(u64 *ctx)
{
	u32 zero = 0;
	u64 *killed = bpf_map_lookup_elem(&last_killed, &zero);
	if (!killed || !*killed)
		return 0;
	struct task_struct *victim = (void *)*killed;
	*killed = 0;
	// The argument is the task, or its ID on older kernels. A task that is exiting anyway is marked without a kill.
	u64 argument = 0;
	bpf_probe_read_kernel(&argument, sizeof(argument), ctx);
	if ((argument == (u64)victim || argument == (u32)BPF_CORE_READ(victim, pid)) && is_target(victim))
		report(OOM_KILL, victim, SIGKILL, 0);
	return 0;
}

static __always_inline bool shares_pid_namespace(struct task_struct *task)
{
	struct pid *pid = BPF_CORE_READ(task, thread_pid);
	struct upid *numbers = (void *)pid + FIELD_OFFSET(pid->numbers), number;
	bpf_probe_read_kernel(&number, sizeof(number), numbers + BPF_CORE_READ(pid, level));
	struct pid_namespace *namespace = number.ns;
	return BPF_CORE_READ(namespace, ns.inum) == settings.pid_namespace;
}

SEC("tp_btf/sys_exit")
int kill_failure(u64 *ctx)
{
	count_syscall();
	struct pt_regs *regs = (void *)ctx[0];
	if ((s64)ctx[1] >= 0)
		return 0;
	s32 number = syscall_number(regs);
	if (number != calls.kill && number != calls.tkill && number != calls.tgkill)
		return 0;
	struct task_struct *task = current_task();
	if (!is_target(task) || is_compat_syscall(task))
		return 0;
	MEASURE_COST;
	u64 second = syscall_argument(regs, 1), third = syscall_argument(regs, 2);
	struct signal_event event = { .signal = number == calls.tgkill ? third : second, .result = ctx[1] };
	// Signal 0 only checks that a process exists.
	if (!event.signal)
		return 0;
	fill_header(&event.sender, FAILED, task);
	if (shares_pid_namespace(task))
		event.receiver.pid = syscall_argument(regs, 0);
	submit(&event, sizeof(event));
	return 0;
}
