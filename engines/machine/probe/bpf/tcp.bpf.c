// SPDX-License-Identifier: MIT OR GPL-2.0
// TCP connections. Most state changes run in a softirq, on behalf of no process. So the owner is stored where the
// process itself acts, in connect, accept or close, and later events use it.
#include "cost.h"

#define AF_INET 2
#define AF_INET6 10
#define IPPROTO_TCP 6
#define SOCK_STREAM 1
#define SOCK_DONE (1 << 1)
#define S_IFMT 0170000
#define S_IFSOCK 0140000

enum { CONNECT, ACCEPT, CLOSE };
enum { TCP_ESTABLISHED = 1, TCP_SYN_SENT = 2, TCP_FIN_WAIT1 = 4, TCP_CLOSE = 7, TCP_LAST_ACK = 9, TCP_LISTEN = 10 };
enum {
	EINTR = 4,
	ECONNABORTED = 103,
	ECONNRESET = 104,
	EISCONN = 106,
	ETIMEDOUT = 110,
	ECONNREFUSED = 111,
	EALREADY = 114,
	EINPROGRESS = 115,
	ERESTARTSYS = 512,
};

struct in6_addr {
	u8 bytes[16];
};

struct sock_common {
	u32 skc_daddr;
	u32 skc_rcv_saddr;
	u16 skc_dport;
	unsigned short skc_family;
	unsigned char skc_state;
	unsigned long skc_flags;
	struct in6_addr skc_v6_daddr;
	struct in6_addr skc_v6_rcv_saddr;
} RELOCATED;

struct sock {
	struct sock_common __sk_common;
	int sk_err;
	int sk_err_soft;
	u16 sk_type;
	u16 sk_protocol;
} RELOCATED;

struct inet_sock {
	u16 inet_sport;
} RELOCATED;

struct tcp_sock {
	u64 bytes_received;
	u64 bytes_sent;
	u64 bytes_retrans;
	u32 total_retrans;
} RELOCATED;

struct socket {
	struct sock *sk;
} RELOCATED;

struct inode {
	unsigned short i_mode;
} RELOCATED;

struct file {
	struct inode *f_inode;
	void *private_data;
} RELOCATED;

struct fdtable {
	unsigned int max_fds;
	struct file **fd;
} RELOCATED;

struct files_struct {
	struct fdtable *fdt;
} RELOCATED;

struct task_struct___files {
	struct files_struct *files;
} RELOCATED;

const volatile struct {
	s32 connect, accept, accept4;
} calls = {};

struct tcp_event {
	struct header header;
	u64 start_time; // 0 if unknown
	u64 sent;
	u64 received;
	u32 retransmits;
	s32 error;
	u8 local[16];
	u8 remote[16];
	u16 local_port; // in network order
	u16 remote_port;
	u32 family;
};

// The owner of each socket. The header's time is the start of the connection, or 0.
MAP(owners, HASH, u64, struct header, 65536);
// The socket that a thread's current connect has sent a SYN on.
MAP(connecting, LRU_HASH, u32, u64, 8192);
// The ICMP error that a socket got during connect. The process clears it before it closes the socket.
MAP(soft_errors, LRU_HASH, u64, s32, 1024);

static __always_inline bool is_tcp(struct sock *sk)
{
	u16 family = BPF_CORE_READ(sk, __sk_common.skc_family);
	return BPF_CORE_READ(sk, sk_protocol) == IPPROTO_TCP && BPF_CORE_READ(sk, sk_type) == SOCK_STREAM &&
	       (family == AF_INET || family == AF_INET6);
}

static __always_inline struct sock *tcp_socket(struct task_struct *task, u32 descriptor)
{
	struct fdtable *table = BPF_CORE_READ((struct task_struct___files *)task, files, fdt);
	struct file *file = NULL;
	if (descriptor < BPF_CORE_READ(table, max_fds))
		bpf_probe_read_kernel(&file, sizeof(file), BPF_CORE_READ(table, fd) + descriptor);
	if ((BPF_CORE_READ(file, f_inode, i_mode) & S_IFMT) != S_IFSOCK)
		return NULL;
	struct socket *socket = BPF_CORE_READ(file, private_data);
	struct sock *sk = BPF_CORE_READ(socket, sk);
	return is_tcp(sk) ? sk : NULL;
}

static __always_inline void report(u32 kind, struct sock *sk, struct header *owner, s32 error)
{
	struct tcp_event event = { .header = *owner, .start_time = owner->time, .error = error };
	event.header.kind = kind;
	event.header.time = bpf_ktime_get_ns();
	event.family = BPF_CORE_READ(sk, __sk_common.skc_family);
	event.local_port = BPF_CORE_READ((struct inet_sock *)sk, inet_sport);
	event.remote_port = BPF_CORE_READ(sk, __sk_common.skc_dport);
	if (event.family == AF_INET) {
		bpf_core_read(event.local, 4, &sk->__sk_common.skc_rcv_saddr);
		bpf_core_read(event.remote, 4, &sk->__sk_common.skc_daddr);
	} else if (bpf_core_field_exists(sk->__sk_common.skc_v6_daddr)) {
		bpf_core_read(event.local, 16, &sk->__sk_common.skc_v6_rcv_saddr);
		bpf_core_read(event.remote, 16, &sk->__sk_common.skc_v6_daddr);
	}
	struct tcp_sock *tcp = (void *)sk;
	event.sent = BPF_CORE_READ(tcp, bytes_sent) - BPF_CORE_READ(tcp, bytes_retrans);
	event.received = BPF_CORE_READ(tcp, bytes_received);
	// The kernel counts the peer's FIN as a byte.
	if (event.received && BPF_CORE_READ(sk, __sk_common.skc_flags) & SOCK_DONE)
		event.received--;
	event.retransmits = BPF_CORE_READ(tcp, total_retrans);
	submit(&event, sizeof(event));
}

static __always_inline void set_owner(u64 key, struct header *owner)
{
	if (bpf_map_update_elem(&owners, &key, owner, BPF_ANY))
		count_lost();
}

SEC("tp_btf/inet_sock_set_state")
int state_change(u64 *ctx)
{
	struct sock *sk = (void *)ctx[0];
	int old = ctx[1], new = ctx[2];
	u64 key = (u64)sk;
	if (!is_tcp(sk))
		return 0;
	// A new incoming socket may have the address of one whose close was missed.
	if (old == TCP_LISTEN)
		bpf_map_delete_elem(&owners, &key);
	struct header owner, *stored = bpf_map_lookup_elem(&owners, &key);
	// A connection that began before the probe gets its owner when that closes it.
	if (new == TCP_SYN_SENT || (!stored && (new == TCP_FIN_WAIT1 || new == TCP_LAST_ACK))) {
		struct task_struct *task = current_task();
		if (!is_target(task)) {
			bpf_map_delete_elem(&owners, &key);
			return 0;
		}
		MEASURE_COST;
		fill_header(&owner, CONNECT, task);
		bpf_map_delete_elem(&soft_errors, &key);
		if (new == TCP_SYN_SENT)
			bpf_map_update_elem(&connecting, &owner.tid, &key, BPF_ANY);
		else
			owner.time = 0;
		set_owner(key, &owner);
		return 0;
	}
	if (!stored)
		return 0;
	MEASURE_COST;
	owner = *stored;
	if (old == TCP_SYN_SENT && new == TCP_ESTABLISHED)
		report(CONNECT, sk, &owner, 0);
	if (new != TCP_CLOSE || bpf_map_delete_elem(&owners, &key))
		return 0;
	s32 error = BPF_CORE_READ(sk, sk_err);
	if (old != TCP_SYN_SENT) {
		report(CLOSE, sk, &owner, error);
		return 0;
	}
	s32 *soft_error = bpf_map_lookup_elem(&soft_errors, &key);
	if (!error && soft_error)
		error = *soft_error;
	u64 *pending = bpf_map_lookup_elem(&connecting, &owner.tid);
	if (!error && pending && *pending == key)
		// Only the result of the running connect has the error, for example when no local port is free.
		bpf_map_delete_elem(&connecting, &owner.tid);
	else
		report(CONNECT, sk, &owner, error ?: ECONNABORTED);
	return 0;
}

// Returns whether an error of connect refers to an earlier call, whose state changes have been reported.
static __always_inline bool is_about_earlier_call(s32 error)
{
	return error == EINPROGRESS || error == EALREADY || error == EISCONN || error == EINTR ||
	       error == ERESTARTSYS || error == ECONNREFUSED || error == ETIMEDOUT || error == ECONNRESET ||
	       error == ECONNABORTED;
}

// Reports a connect that failed without sending a SYN, for example for lack of a route.
static __always_inline void connect_exit(struct pt_regs *regs, struct task_struct *task, s32 error)
{
	u32 tid = task_tid(task);
	u64 *pending = error == EINPROGRESS ? bpf_map_lookup_elem(&connecting, &tid) : NULL;
	if (pending) {
		u64 key = *pending;
		s32 soft_error = BPF_CORE_READ((struct sock *)key, sk_err_soft);
		if (soft_error)
			bpf_map_update_elem(&soft_errors, &key, &soft_error, BPF_ANY);
	}
	if (!bpf_map_delete_elem(&connecting, &tid) || error <= 0 || is_about_earlier_call(error))
		return;
	if (!tcp_socket(task, syscall_argument(regs, 0)))
		return;
	struct tcp_event event = { .error = error };
	fill_header(&event.header, CONNECT, task);
	void *address = (void *)syscall_argument(regs, 1);
	bpf_probe_read_user(&event.family, 2, address);
	bpf_probe_read_user(&event.remote_port, 2, address + 2);
	if (event.family == AF_INET)
		bpf_probe_read_user(event.remote, 4, address + 4);
	else
		bpf_probe_read_user(event.remote, 16, address + 8);
	submit(&event, sizeof(event));
}

static __always_inline void accept_exit(struct task_struct *task, s32 descriptor)
{
	struct sock *sk = descriptor < 0 ? NULL : tcp_socket(task, descriptor);
	if (!sk)
		return;
	u64 key = (u64)sk;
	struct header owner;
	fill_header(&owner, ACCEPT, task);
	report(ACCEPT, sk, &owner, 0);
	set_owner(key, &owner);
	// The peer may have reset the connection while it was queued.
	if (BPF_CORE_READ(sk, __sk_common.skc_state) == TCP_CLOSE && !bpf_map_delete_elem(&owners, &key))
		report(CLOSE, sk, &owner, BPF_CORE_READ(sk, sk_err));
}

SEC("tp_btf/sys_exit")
int socket_call_exit(u64 *ctx)
{
	count_syscall();
	struct pt_regs *regs = (void *)ctx[0];
	s32 number = syscall_number(regs), result = ctx[1];
	if (number != calls.connect && number != calls.accept && number != calls.accept4)
		return 0;
	struct task_struct *task = current_task();
	if (!is_target(task) || is_compat_syscall(task))
		return 0;
	MEASURE_COST;
	if (number == calls.connect)
		connect_exit(regs, task, -result);
	else
		accept_exit(task, result);
	return 0;
}
