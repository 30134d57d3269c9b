// SPDX-License-Identifier: MIT OR GPL-2.0
// Counts failed connects, binds, opens, writes, forks and DNS lookups by program, error and target, and keeps the last
// standard error of processes that fail. engines/incident/watch/evidence/src/calls reads and clears the counts.
#include "probe.h"

#define AF_UNIX 1
#define AF_INET 2
#define AF_INET6 10
#define AT_FDCWD -100
#define TARGET_BYTES 200
#define DNS_PORT 0x3500 // in network order
#define DNS_HEADER_BYTES 12

enum { CONNECT, BIND, OPEN, WRITE, ACCEPT, FORK, LOOKUP, OUTPUT };
enum { TCP_SYN_SENT = 2, TCP_CLOSE = 7 };
enum {
	EPERM = 1, ENOENT = 2, EIO = 5, EAGAIN = 11, ENOMEM = 12, EACCES = 13, ENFILE = 23, EMFILE = 24, EFBIG = 27,
	ENOSPC = 28, EROFS = 30, EADDRINUSE = 98, EADDRNOTAVAIL = 99, ENETUNREACH = 101, ETIMEDOUT = 110,
	ECONNREFUSED = 111, EHOSTUNREACH = 113, EINPROGRESS = 115, EDQUOT = 122,
};
// A client that gives up sooner has probably raced several addresses.
#define MIN_TIMEOUT_NS 400000000

struct in6_addr {
	u8 bytes[16];
};

struct sock_common {
	u32 skc_daddr;
	u16 skc_dport;
	unsigned short skc_family;
	struct in6_addr skc_v6_daddr;
} RELOCATED;

struct sock {
	struct sock_common __sk_common;
	int sk_err;
	int sk_err_soft;
} RELOCATED;

struct inode {
	unsigned long i_ino;
} RELOCATED;

struct dentry {
	struct inode *d_inode;
} RELOCATED;

struct path {
	struct dentry *dentry;
} RELOCATED;

struct fs_struct {
	struct path pwd;
} RELOCATED;

struct file {
	struct inode *f_inode;
} RELOCATED;

struct fdtable {
	unsigned int max_fds;
	struct file **fd;
} RELOCATED;

struct files_struct {
	struct fdtable *fdt;
} RELOCATED;

struct task_struct___files {
	struct fs_struct *fs;
	struct files_struct *files;
} RELOCATED;

// An architecture without one of these calls has a number that never occurs.
const volatile struct {
	s32 connect, bind, open, openat, write, writev, pwrite, accept, accept4, clone, clone3, vfork, recvfrom;
} calls = {};

struct failure {
	char comm[16];
	u32 ppid;
	u16 call;
	u16 error;
	// The written file, or the directory of a relative path. The low half of its inode number shows the reader whether
	// the descriptor still refers to it.
	s32 descriptor;
	u32 inode;
	// A socket address, a path, a DNS name or a line of output.
	u8 target[TARGET_BYTES];
};

struct occurrences {
	u32 count;
	u32 pid;
};

struct attempt {
	char comm[16];
	u64 time;
	u32 pid;
	u32 ppid;
	u64 soft_error;
};

MAP(failures, LRU_HASH, struct failure, struct occurrences, 1024);
MAP(attempts, LRU_HASH, u64, struct attempt, 2048);
// The socket of each thread's last connect.
MAP(connecting, LRU_HASH, u32, u64, 1024);
MAP(outputs, LRU_HASH, u32, struct failure, 512);

static __always_inline void count(struct failure *failure, u32 pid)
{
	struct occurrences first = { 1, pid }, *known = bpf_map_lookup_elem(&failures, failure);
	if (known)
		__sync_fetch_and_add(&known->count, 1);
	else
		bpf_map_update_elem(&failures, failure, &first, BPF_NOEXIST);
}

// Returns the pid of the current process, or 0 if it is not traced.
static __always_inline u32 identify(char *comm, u32 *ppid)
{
	struct task_struct *task = current_task(), *leader = BPF_CORE_READ(task, group_leader);
	if (!is_target(task) || is_compat_syscall(task))
		return 0;
	bpf_core_read_str(comm, 16, &leader->comm);
	*ppid = task_pid(BPF_CORE_READ(task, real_parent));
	return task_pid(task);
}

static __always_inline void read_target(struct failure *failure, u64 address, u64 length)
{
	if (length > TARGET_BYTES)
		length = TARGET_BYTES;
	asm volatile("" : "+r"(length));
	if (length <= TARGET_BYTES)
		bpf_probe_read_user(failure->target, length, (void *)address);
}

static __always_inline void set_descriptor(struct failure *failure, s32 descriptor)
{
	struct task_struct___files *task = (void *)current_task();
	struct fdtable *table = BPF_CORE_READ(task, files, fdt);
	failure->descriptor = descriptor;
	if (descriptor == AT_FDCWD) {
		failure->inode = BPF_CORE_READ(task, fs, pwd.dentry, d_inode, i_ino);
	} else if ((u32)descriptor < BPF_CORE_READ(table, max_fds)) {
		struct file *file = NULL;
		bpf_probe_read_kernel(&file, sizeof(file), BPF_CORE_READ(table, fd) + descriptor);
		failure->inode = BPF_CORE_READ(file, f_inode, i_ino);
	}
}

// Returns the kind of a call whose result may be of interest, or -1.
static __always_inline int kind_of(s32 number, s64 result)
{
	s64 error = -result;
	if (result >= 0)
		return number == calls.write ? OUTPUT : number == calls.recvfrom ? LOOKUP : -1;
	bool is_storage = error == ENOSPC || error == EROFS || error == EDQUOT;
	bool is_limit = error == EMFILE || error == ENFILE;
	if (number == calls.connect)
		return CONNECT;
	if (number == calls.bind)
		return BIND;
	if (number == calls.open || number == calls.openat)
		return is_storage || is_limit || error == EACCES || error == EPERM || error == EIO ? OPEN : -1;
	if (number == calls.write || number == calls.writev || number == calls.pwrite)
		return is_storage || error == EFBIG || error == EIO ? WRITE : -1;
	if (number == calls.accept || number == calls.accept4)
		return is_limit ? ACCEPT : -1;
	if (number == calls.clone || number == calls.clone3 || number == calls.vfork)
		return error == EAGAIN || error == ENOMEM ? FORK : -1;
	return -1;
}

// Stores the ICMP error with which a local firewall has rejected the SYN. The process clears it before it closes the socket.
static __always_inline void keep_soft_error(void)
{
	u32 tid = bpf_get_current_pid_tgid();
	u64 *pending = bpf_map_lookup_elem(&connecting, &tid), key = pending ? *pending : 0;
	struct attempt *attempt = bpf_map_lookup_elem(&attempts, &key);
	if (attempt)
		attempt->soft_error = BPF_CORE_READ((struct sock *)key, sk_err_soft);
}

SEC("tp_btf/sys_exit")
int call_exit(u64 *ctx)
{
	struct pt_regs *regs = (void *)ctx[0];
	s64 result = ctx[1];
	if (!result)
		return 0;
	s32 number = syscall_number(regs);
	int kind = kind_of(number, result);
	if (kind < 0)
		return 0;
	if (kind == CONNECT && result == -EINPROGRESS)
		keep_soft_error();
	u64 first = syscall_argument(regs, 0);
	if (kind == OUTPUT && (first != 2 || result < 4))
		return 0;
	u64 second = syscall_argument(regs, 1);
	struct failure failure = { .call = kind, .error = result < 0 ? -result : 0 };
	if (kind == LOOKUP) {
		u64 sender = syscall_argument(regs, 4);
		u16 port = 0;
		u8 flags = 0;
		if (!sender || bpf_probe_read_user(&port, 2, (void *)sender + 2) || port != DNS_PORT)
			return 0;
		bpf_probe_read_user(&flags, 1, (void *)second + 3);
		failure.error = flags & 15;
		if (!failure.error || result <= DNS_HEADER_BYTES)
			return 0;
		bpf_probe_read_user_str(failure.target, TARGET_BYTES, (void *)second + DNS_HEADER_BYTES);
	} else if (kind == CONNECT || kind == BIND) {
		u16 error = failure.error, family = 0;
		bpf_probe_read_user(&family, 2, (void *)second);
		// `state_change` counts what happens after the SYN.
		bool is_early = error == EADDRINUSE || error == EADDRNOTAVAIL || error == ENETUNREACH ||
				error == EHOSTUNREACH || error == EACCES || error == EPERM;
		if (!is_early && !(family == AF_UNIX && (error == ECONNREFUSED || error == ENOENT)))
			return 0;
		read_target(&failure, second, family == AF_INET ? 8 : (u32)syscall_argument(regs, 2));
		if (family == AF_UNIX && failure.target[2] != '/')
			set_descriptor(&failure, AT_FDCWD);
	} else if (kind == OPEN) {
		bpf_probe_read_user_str(failure.target, TARGET_BYTES, (void *)(number == calls.open ? first : second));
		if (failure.target[0] != '/')
			set_descriptor(&failure, number == calls.open ? AT_FDCWD : first);
	} else if (kind == WRITE) {
		set_descriptor(&failure, first);
	} else if (kind == OUTPUT) {
		read_target(&failure, second, result);
	}
	u32 pid = identify(failure.comm, &failure.ppid);
	if (pid && kind == OUTPUT)
		bpf_map_update_elem(&outputs, &pid, &failure, BPF_ANY);
	else if (pid)
		count(&failure, pid);
	return 0;
}

SEC("tp_btf/sched_process_exit")
int process_exit(u64 *ctx)
{
	struct task_struct *task = current_task();
	if (BPF_CORE_READ(task, signal, live.counter))
		return 0;
	u32 pid = task_pid(task);
	struct failure *output = bpf_map_lookup_elem(&outputs, &pid);
	if (output && (BPF_CORE_READ(task, exit_code) || BPF_CORE_READ(task, signal, group_exit_code)))
		count(output, pid);
	bpf_map_delete_elem(&outputs, &pid);
	return 0;
}

// The outcome of a connect arrives in a softirq or a timer, so the process is stored when the SYN is sent.
SEC("tp_btf/inet_sock_set_state")
int state_change(u64 *ctx)
{
	struct sock *sk = (void *)ctx[0];
	int old = ctx[1], new = ctx[2];
	u64 key = (u64)sk;
	if (new == TCP_SYN_SENT) {
		struct attempt attempt = { .time = bpf_ktime_get_ns() };
		attempt.pid = identify(attempt.comm, &attempt.ppid);
		u32 tid = bpf_get_current_pid_tgid();
		bpf_map_update_elem(&connecting, &tid, &key, BPF_ANY);
		if (attempt.pid)
			bpf_map_update_elem(&attempts, &key, &attempt, BPF_ANY);
	}
	struct attempt *attempt = old == TCP_SYN_SENT ? bpf_map_lookup_elem(&attempts, &key) : NULL;
	if (!attempt)
		return 0;
	struct failure failure = { .call = CONNECT, .ppid = attempt->ppid, .error = BPF_CORE_READ(sk, sk_err) };
	if (!failure.error)
		failure.error = attempt->soft_error;
	if (!failure.error && bpf_ktime_get_ns() - attempt->time > MIN_TIMEOUT_NS)
		failure.error = ETIMEDOUT;
	if (new == TCP_CLOSE && failure.error) {
		__builtin_memcpy(failure.comm, attempt->comm, sizeof(failure.comm));
		bpf_core_read(failure.target, 2, &sk->__sk_common.skc_family);
		bpf_core_read(failure.target + 2, 2, &sk->__sk_common.skc_dport);
		if (failure.target[0] == AF_INET)
			bpf_core_read(failure.target + 4, 4, &sk->__sk_common.skc_daddr);
		else if (bpf_core_field_exists(sk->__sk_common.skc_v6_daddr))
			bpf_core_read(failure.target + 8, 16, &sk->__sk_common.skc_v6_daddr);
		count(&failure, attempt->pid);
	}
	bpf_map_delete_elem(&attempts, &key);
	return 0;
}
