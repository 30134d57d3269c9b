// SPDX-License-Identifier: MIT OR GPL-2.0
// Copies what the traced processes read from and write to stream sockets, and the plaintext that passes through
// OpenSSL. Buffers are read when a call returns, since only then is the number of bytes known.

#include "forwarding.h"

#define MSG_OOB 1
#define MSG_PEEK 2
#define MSG_TRUNC 0x20
#define MSG_ERRQUEUE 0x2000
#define SHUT_RD 0
#define EINPROGRESS 115

const volatile u8 has_tls = false;
const volatile u8 is_server_only = false;

enum syscall {
	SYS_OTHER,
	SYS_CLOSE,
	SYS_ACCEPT,
	SYS_CONNECT,
	SYS_SHUTDOWN,
	SYS_READ,
	SYS_READV,
	SYS_RECVFROM,
	SYS_RECVMSG,
	// These and all below write to a socket.
	SYS_WRITE,
	SYS_WRITEV,
	SYS_SENDTO,
	SYS_SENDMSG,
	SYS_SENDFILE,
	SYS_SPLICE,
};

struct user_msghdr {
	u64 name;
	u64 name_length;
	u64 vectors;
	u64 vector_count;
};

// A thread's current call of SSL_read or SSL_write.
struct tls_call {
	u64 ssl;
	u64 buffer;
	u64 count_address; // for the `_ex` forms
	u64 direction;
	u64 sock; // the socket that the call has used, if any
	u64 window;
};

MAP(tls_calls, LRU_HASH, u64, struct tls_call, 8192);

// The registers of a system call. Unlike the functions of probe.h, plain loads need no helper call.
struct pt_regs___x86_64 {
	unsigned long orig_ax, di, si, dx;
} RELOCATED;

static __always_inline s32 call_number(struct pt_regs *regs)
{
	return settings.is_arm64 ? syscall_number(regs) : ((struct pt_regs___x86_64 *)regs)->orig_ax;
}

#define CALL_ARGUMENT(regs, index, x86_64) \
	(settings.is_arm64 ? syscall_argument(regs, index) : ((struct pt_regs___x86_64 *)(regs))->x86_64)

static __always_inline int classify_for(u64 number, bool is_arm64)
{
#define SYSCALL(x86_64, arm64, name)               \
	if (number == (is_arm64 ? arm64 : x86_64)) \
	return name
	SYSCALL(0, 63, SYS_READ);
	SYSCALL(1, 64, SYS_WRITE);
	SYSCALL(3, 57, SYS_CLOSE);
	SYSCALL(19, 65, SYS_READV);
	SYSCALL(20, 66, SYS_WRITEV);
	SYSCALL(40, 71, SYS_SENDFILE);
	SYSCALL(42, 203, SYS_CONNECT);
	SYSCALL(43, 202, SYS_ACCEPT);
	SYSCALL(44, 206, SYS_SENDTO);
	SYSCALL(45, 207, SYS_RECVFROM);
	SYSCALL(46, 211, SYS_SENDMSG);
	SYSCALL(47, 212, SYS_RECVMSG);
	SYSCALL(48, 210, SYS_SHUTDOWN);
	SYSCALL(275, 76, SYS_SPLICE);
	SYSCALL(288, 242, SYS_ACCEPT);
	return SYS_OTHER;
}

__noinline int classify_syscall(u64 number)
{
	return settings.is_arm64 ? classify_for(number, true) : classify_for(number, false);
}

static __always_inline bool is_traced(void)
{
	return is_target_with_pid(current_task(), current_pid()) && !is_paused();
}

// The inode tells a socket from an earlier one at the same address.
static __always_inline struct connection *known_connection(struct stream_socket *socket)
{
	struct connection *connection = find_current_connection((u64)socket->sock, 0);
	return connection && connection->inode == socket->inode ? connection : NULL;
}

// Returns NULL unless it is a stream socket.
static __always_inline struct connection *socket_connection(struct stream_socket *socket)
{
	struct connection *connection = known_connection(socket);
	if (connection || !is_stream(socket->sock))
		return connection;
	create_connection((u64)socket->sock, 0, socket->inode, ORIGIN_UNSEEN);
	return find_connection((u64)socket->sock, 0);
}

// Compares a call with TCP's own count. Bytes that took another way, such as io_uring, become a gap. Returns false if
// this call's bytes are part of an earlier gap.
static __always_inline bool check_sequence_number(struct connection *connection, u64 object, u64 direction, u64 length)
{
	struct tcp_sock___http *tcp = (void *)object;
	u32 number = direction == WRITE ? BPF_CORE_READ(tcp, write_seq) : BPF_CORE_READ(tcp, copied_seq);
	direction = clamp(direction, WRITE);
	s32 missed = number - connection->sequence_numbers[direction] - length;
	if (!connection->has_sequence_number[direction])
		missed = 0;
	connection->has_sequence_number[direction] = true;
	connection->sequence_numbers[direction] = number;
	// A FIN counts as one byte.
	if (missed > 1)
		connection->offsets[direction] += missed;
	if (missed < 0 && (s64)length + missed > 0)
		connection->offsets[direction] += length + missed;
	return missed >= 0;
}

__noinline int store_addresses(u64 object, u64 process, u64 sock)
{
	struct connection *connection = find_connection(object, process);
	if (!connection)
		return 0;
	read_addresses((void *)sock, &connection->addresses);
	if (is_server_only && !connection->addresses.is_server && !connection->offsets[READ] && !connection->offsets[WRITE]) {
		connection->mode = MODE_IGNORED;
		connection->forwarding = FORWARD_NOTHING;
	}
	return 0;
}

// Handles a call that has returned `result`. The lowest bit of `vectors_and_direction` is the direction.
__noinline int transferred(u64 descriptor, u64 address, u64 vectors_and_direction, s64 result)
{
	struct call call = { address, vectors_and_direction >> 1, result, vectors_and_direction & WRITE };
	struct stream_socket socket;
	if (!find_socket(descriptor, &socket))
		return 0;
	u64 object = (u64)socket.sock;
	struct connection *connection = socket_connection(&socket);
	if (!connection)
		return 0;
	if (has_tls) {
		u64 thread = bpf_get_current_pid_tgid();
		struct tls_call *tls = bpf_map_lookup_elem(&tls_calls, &thread);
		if (tls && tls->window == connection->window) {
			tls->sock = object;
			connection->forwarding_flags |= ENCRYPTED;
		}
	}
	if (result > 0 && is_followed(connection)) {
		if (!connection->addresses.family) {
			store_addresses(object, 0, object);
			connection->uses_sequence_numbers = has_sequence_numbers(socket.sock);
		}
		if (!connection->uses_sequence_numbers || check_sequence_number(connection, object, call.direction, result))
			report_call(connection, object, 0, &call);
	} else if (!result && call.direction == READ && connection->mode == MODE_HTTP) {
		send_chunk(object, 0, 0, 0, READ | END_OF_STREAM << KIND_SHIFT);
	}
	if (call.direction == WRITE)
		connection->is_writing = false;
	return 0;
}

SEC("tp_btf/sys_enter")
int syscall_enter(u64 *ctx)
{
	struct pt_regs *regs = (void *)ctx[0];
	int syscall = classify_syscall(ctx[1]);
	if (syscall != SYS_CLOSE && (syscall < SYS_WRITE || syscall == SYS_SPLICE))
		return 0;
	// Only another thread can read the response before the write of its request returns.
	struct task_struct *task = typed_task();
	struct signal_struct *group = TASK_READ(task, signal);
	if ((syscall != SYS_CLOSE && TASK_READ(group, live.counter) == 1) || !is_traced())
		return 0;
	MEASURE_COST;
	struct stream_socket socket;
	if (is_compat_syscall(current_task()) || !find_socket(CALL_ARGUMENT(regs, 0, di), &socket))
		return 0;
	if (syscall != SYS_CLOSE) {
		struct connection *connection = socket_connection(&socket);
		if (connection)
			connection->is_writing = true;
		return 0;
	}
	struct connection *connection = known_connection(&socket);
	if (connection && is_last_reference(socket.file))
		report_close(connection, (u64)socket.sock, 0);
	return 0;
}

static __always_inline void connection_changed(int syscall, struct pt_regs *regs, s64 result)
{
	struct stream_socket socket;
	if (result < 0 && !(syscall == SYS_CONNECT && result == -EINPROGRESS))
		return;
	if (!find_socket(syscall == SYS_ACCEPT ? result : syscall_argument(regs, 0), &socket) || !is_stream(socket.sock))
		return;
	if (syscall != SYS_SHUTDOWN) {
		create_connection((u64)socket.sock, 0, socket.inode, syscall == SYS_ACCEPT ? ORIGIN_ACCEPTED : ORIGIN_CREATED);
		return;
	}
	struct connection *connection = known_connection(&socket);
	if (connection && connection->mode == MODE_HTTP && (u32)syscall_argument(regs, 1) != SHUT_RD)
		send_chunk((u64)socket.sock, 0, 0, 0, WRITE | END_OF_STREAM << KIND_SHIFT);
}

SEC("tp_btf/sys_exit")
int syscall_exit(u64 *ctx)
{
	count_syscall();
	struct pt_regs *regs = (void *)ctx[0];
	s64 result = ctx[1];
	int syscall = classify_syscall(call_number(regs));
	u64 direction = syscall >= SYS_WRITE ? WRITE : READ;
	// A failed write still ends `is_writing`.
	if (syscall <= SYS_CLOSE || (syscall >= SYS_READ && direction == READ && result < 0) || !is_traced())
		return 0;
	MEASURE_COST;
	if (is_compat_syscall(current_task()))
		return 0;
	if (syscall < SYS_READ) {
		connection_changed(syscall, regs, result);
		return 0;
	}
	u64 descriptor = (u32)CALL_ARGUMENT(regs, 0, di), address = CALL_ARGUMENT(regs, 1, si);
	u64 third = CALL_ARGUMENT(regs, 2, dx), vectors = 0, flags = 0;
	if (syscall == SYS_READV || syscall == SYS_WRITEV) {
		vectors = (u32)third;
	} else if (syscall == SYS_RECVMSG || syscall == SYS_SENDMSG) {
		struct user_msghdr message;
		bpf_probe_read_user(&message, sizeof(message), (void *)address);
		address = message.vectors;
		vectors = message.vector_count;
		flags = third;
	} else if (syscall == SYS_RECVFROM) {
		flags = syscall_argument(regs, 3);
	} else if (syscall == SYS_SENDFILE) {
		address = 0;
	} else if (syscall == SYS_SPLICE) {
		transferred(descriptor, 0, READ, result);
		descriptor = (u32)third;
		address = 0;
	}
	if (direction == READ) {
		bool is_empty_buffer = !third && syscall != SYS_RECVMSG;
		if (flags & (MSG_PEEK | MSG_OOB | MSG_ERRQUEUE) || is_empty_buffer)
			return 0;
		// TCP discards these bytes without filling the buffer.
		if (flags & MSG_TRUNC)
			address = vectors = 0;
	}
	transferred(descriptor, address, vectors << 1 | direction, result);
	return 0;
}

// Ends the connections that no traced call of `close` has, as when the process is killed.
SEC("tp_btf/tcp_destroy_sock")
int socket_destroyed(u64 *ctx)
{
	u64 object = 0;
	// The verifier does not let a pointer pass as a scalar.
	bpf_probe_read_kernel(&object, sizeof(object), ctx);
	struct connection *connection = is_paused() ? NULL : find_current_connection(object, 0);
	if (connection) {
		report_close(connection, object, 0);
		remove_connection(object, 0);
	}
	return 0;
}

// Returns an argument of a user function at its entry. `index` must be a constant.
static __always_inline u64 function_argument(struct pt_regs *regs, u32 index)
{
	const u32 x86_64_offsets[] = { 112, 104, 96, 88 };
	u64 value = 0;
	bpf_probe_read_kernel(&value, sizeof(value), (void *)regs + (settings.is_arm64 ? index * 8 : x86_64_offsets[index]));
	return value;
}

static __always_inline u64 function_result(struct pt_regs *regs)
{
	u64 value = 0;
	bpf_probe_read_kernel(&value, sizeof(value), (void *)regs + (settings.is_arm64 ? 0 : 80));
	return value;
}

static __always_inline int enter_tls_call(struct pt_regs *regs, u64 direction, bool is_ex)
{
	count_uprobe_call();
	if (!is_traced())
		return 0;
	MEASURE_COST;
	u64 thread = bpf_get_current_pid_tgid();
	struct tls_call call = {
		.ssl = function_argument(regs, 0),
		.buffer = function_argument(regs, 1),
		.count_address = is_ex ? function_argument(regs, 3) : 0,
		.direction = direction,
		.window = current_window(),
	};
	note_plaintext();
	bpf_map_update_elem(&tls_calls, &thread, &call, BPF_ANY);
	return 0;
}

SEC("uprobe")
int tls_read(struct pt_regs *regs)
{
	return enter_tls_call(regs, READ, false);
}

SEC("uprobe")
int tls_read_ex(struct pt_regs *regs)
{
	return enter_tls_call(regs, READ, true);
}

SEC("uprobe")
int tls_write(struct pt_regs *regs)
{
	return enter_tls_call(regs, WRITE, false);
}

SEC("uprobe")
int tls_write_ex(struct pt_regs *regs)
{
	return enter_tls_call(regs, WRITE, true);
}

// If one traced function calls another, the inner return reports the bytes and the outer one finds no call.
SEC("uretprobe")
int tls_return(struct pt_regs *regs)
{
	u64 thread = bpf_get_current_pid_tgid(), process = thread >> 32;
	struct tls_call *found = bpf_map_lookup_elem(&tls_calls, &thread);
	if (!found)
		return 0;
	MEASURE_COST;
	struct tls_call tls = *found;
	bpf_map_delete_elem(&tls_calls, &thread);
	// After a pause, these may be the arguments of an earlier call.
	if (tls.window != current_window())
		return 0;
	s64 length = (s32)function_result(regs);
	if (length > 0 && tls.count_address)
		bpf_probe_read_user(&length, sizeof(length), (void *)tls.count_address);
	struct connection *connection = find_current_connection(tls.ssl, process);
	if (!connection) {
		create_connection(tls.ssl, process, 0, ORIGIN_UNSEEN);
		connection = find_connection(tls.ssl, process);
	}
	if (!connection)
		return 0;
	if (tls.sock && !connection->addresses.family)
		store_addresses(tls.ssl, process, tls.sock);
	struct call call = { tls.buffer, 0, length, tls.direction & WRITE };
	if (length > 0 && is_followed(connection))
		report_call(connection, tls.ssl, process, &call);
	return 0;
}

SEC("uretprobe")
int tls_new(struct pt_regs *regs)
{
	count_uprobe_call();
	if (!is_traced())
		return 0;
	note_plaintext();
	create_connection(function_result(regs), bpf_get_current_pid_tgid() >> 32, 0, ORIGIN_CREATED);
	return 0;
}

SEC("uprobe")
int tls_free(struct pt_regs *regs)
{
	u64 ssl = function_argument(regs, 0), process = bpf_get_current_pid_tgid() >> 32;
	count_uprobe_call();
	struct connection *connection = is_paused() ? NULL : find_current_connection(ssl, process);
	if (connection)
		report_close(connection, ssl, process);
	return 0;
}
