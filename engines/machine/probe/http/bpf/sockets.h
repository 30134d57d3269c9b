// SPDX-License-Identifier: MIT OR GPL-2.0
// From a descriptor to its stream socket, and a socket's addresses and sequence numbers.
#pragma once

#include "cost.h"

#define AF_UNIX 1
#define AF_INET 2
#define AF_INET6 10
#define SOCK_STREAM 1
#define IPPROTO_TCP 6
#define IPPROTO_MPTCP 262
#define S_IFMT 0170000
#define S_IFSOCK 0140000
#define UNIX_PATH_MAX 108

struct inode___http {
	u16 i_mode;
	unsigned long i_ino;
} RELOCATED;

struct file___http {
	struct inode___http *f_inode;
	void *private_data;
	// Linux 6.13 replaced `f_count` by `f_ref`, which counts from 0.
	struct {
		long counter;
	} f_count;
	struct {
		long refcnt;
	} f_ref;
} RELOCATED;

struct fdtable___http {
	unsigned int max_fds;
	struct file___http **fd;
} RELOCATED;

struct files_struct___http {
	struct fdtable___http *fdt;
} RELOCATED;

struct task_struct___http {
	struct files_struct___http *files;
} RELOCATED;

struct in6_addr___http {
	u8 bytes[16];
};

struct sock_common___http {
	u32 skc_daddr;
	u32 skc_rcv_saddr;
	u16 skc_dport;
	u16 skc_family;
	struct in6_addr___http skc_v6_daddr;
	struct in6_addr___http skc_v6_rcv_saddr;
} RELOCATED;

struct sock___http {
	struct sock_common___http __sk_common;
	u16 sk_type;
	u16 sk_protocol;
	u32 sk_max_ack_backlog;
} RELOCATED;

struct socket___http {
	struct sock___http *sk;
} RELOCATED;

struct inet_sock___http {
	u16 inet_sport;
} RELOCATED;

struct inet_connection_sock___http {
	const void *icsk_ulp_ops;
} RELOCATED;

struct tcp_sock___http {
	u32 copied_seq;
	u32 write_seq;
} RELOCATED;

// Linux 5.17 removed `hash`.
struct unix_address___http {
	struct {
		atomic_t refs;
	} refcnt;
	int len;
	unsigned int hash;
} RELOCATED;

struct unix_sock___http {
	struct unix_address___http *addr;
	struct unix_sock___http *peer;
} RELOCATED;

// `Addresses` in src/event.rs reads this.
struct addresses {
	u16 family; // 0 if unknown
	u16 is_server; // whether this end accepted the connection
	u16 local_port; // in network order
	u16 peer_port; // in network order
	union {
		struct {
			u8 local[16];
			u8 peer[16];
		};
		u8 path[112]; // the server's
	};
} __attribute__((aligned(8)));

struct stream_socket {
	struct file___http *file;
	struct sock___http *sock;
	u32 inode;
};

// Whether the kernel has `bpf_get_current_task_btf`, which came with Linux 5.11.
const volatile u8 has_typed_task = false;

static __always_inline struct task_struct *typed_task(void)
{
	return has_typed_task ? bpf_get_current_task_btf() : current_task();
}

// Reads a field of `typed_task`, or of a structure that it leads to. A plain load saves a helper call.
#define TASK_READ(pointer, field) (has_typed_task ? (pointer)->field : BPF_CORE_READ(pointer, field))

static __always_inline u32 current_pid(void)
{
	if (settings.pid_namespace == INITIAL_PID_NAMESPACE)
		return bpf_get_current_pid_tgid() >> 32;
	return task_pid(current_task());
}

// Finds the socket behind a descriptor of the current task.
static __always_inline bool find_socket(u32 descriptor, struct stream_socket *found)
{
	struct task_struct___http *task = (void *)typed_task();
	struct files_struct___http *files = TASK_READ(task, files);
	struct fdtable___http *table = TASK_READ(files, fdt);
	if (descriptor >= TASK_READ(table, max_fds))
		return false;
	struct file___http *file = NULL;
	bpf_probe_read_kernel(&file, sizeof(file), BPF_CORE_READ(table, fd) + descriptor);
	if (!file)
		return false;
	struct inode___http *inode = BPF_CORE_READ(file, f_inode);
	if ((BPF_CORE_READ(inode, i_mode) & S_IFMT) != S_IFSOCK)
		return false;
	struct socket___http *socket = BPF_CORE_READ(file, private_data);
	found->file = file;
	found->sock = BPF_CORE_READ(socket, sk);
	found->inode = BPF_CORE_READ(inode, i_ino);
	return true;
}

// Returns whether a socket is a TCP or unix stream socket.
static __always_inline bool is_stream(struct sock___http *sock)
{
	if (BPF_CORE_READ(sock, sk_type) != SOCK_STREAM)
		return false;
	u16 family = BPF_CORE_READ(sock, __sk_common.skc_family);
	if (family != AF_INET && family != AF_INET6)
		return family == AF_UNIX;
	u16 protocol = BPF_CORE_READ(sock, sk_protocol);
	return protocol == IPPROTO_TCP || protocol == IPPROTO_MPTCP;
}

// Returns whether closing one descriptor closes the file, which it does not after dup or fork.
static __always_inline bool is_last_reference(struct file___http *file)
{
	long count = 0;
	if (bpf_core_field_exists(file->f_count)) {
		bpf_probe_read_kernel(&count, sizeof(count), (void *)file + FIELD_OFFSET(file->f_count));
		return count == 1;
	}
	bpf_probe_read_kernel(&count, sizeof(count), (void *)file + FIELD_OFFSET(file->f_ref));
	return count == 0;
}

// Returns whether the socket's sequence numbers count the process's bytes, which they do not with kernel TLS or MPTCP.
static __always_inline bool has_sequence_numbers(struct sock___http *sock)
{
	return BPF_CORE_READ(sock, __sk_common.skc_family) != AF_UNIX && BPF_CORE_READ(sock, sk_protocol) == IPPROTO_TCP &&
	       !BPF_CORE_READ((struct inet_connection_sock___http *)sock, icsk_ulp_ops);
}

static __always_inline void read_unix_path(struct unix_sock___http *sock, struct addresses *addresses)
{
	struct unix_address___http *address = BPF_CORE_READ(sock, addr), *peer = BPF_CORE_READ(sock, peer, addr);
	// A client may have a name too, but only an accepted socket shares its name with the listener.
	if (address && (!peer || BPF_CORE_READ(address, refcnt.refs.counter) > 1))
		addresses->is_server = true;
	if (!addresses->is_server)
		address = peer;
	if (!address)
		return;
	// A `sockaddr_un` of `len` bytes follows the last field.
	u64 path_offset = FIELD_OFFSET(address->len) + sizeof(int) + sizeof(u16);
	if (bpf_core_field_exists(address->hash))
		path_offset += sizeof(unsigned int);
	u64 length = BPF_CORE_READ(address, len) - sizeof(u16);
	asm volatile("" : "+r"(length));
	if (length <= UNIX_PATH_MAX)
		bpf_probe_read_kernel(addresses->path, length, (void *)address + path_offset);
}

static __always_inline void read_addresses(struct sock___http *sock, struct addresses *addresses)
{
	struct sock_common___http *common = (void *)sock;
	u16 family = BPF_CORE_READ(common, skc_family);
	addresses->family = family;
	if (family == AF_UNIX) {
		struct unix_sock___http *unix_sock = (void *)sock;
		if (bpf_core_field_exists(unix_sock->addr))
			read_unix_path(unix_sock, addresses);
		return;
	}
	// An accepted socket is a copy of its listener, including the backlog.
	if (BPF_CORE_READ(sock, sk_max_ack_backlog))
		addresses->is_server = true;
	// `skc_num` is cleared when the peer resets the connection, and `inet_sport` is not.
	addresses->local_port = BPF_CORE_READ((struct inet_sock___http *)sock, inet_sport);
	addresses->peer_port = BPF_CORE_READ(common, skc_dport);
	if (family == AF_INET) {
		bpf_core_read(addresses->local, 4, &common->skc_rcv_saddr);
		bpf_core_read(addresses->peer, 4, &common->skc_daddr);
	} else if (bpf_core_field_exists(common->skc_v6_daddr)) {
		bpf_core_read(addresses->local, 16, &common->skc_v6_rcv_saddr);
		bpf_core_read(addresses->peer, 16, &common->skc_v6_daddr);
	}
}
