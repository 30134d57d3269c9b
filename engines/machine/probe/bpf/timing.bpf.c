// SPDX-License-Identifier: MIT OR GPL-2.0
// Times requests on TCP, UDP and unix sockets, for any protocol: a reply is the first data in the other direction.
// Slow exchanges are events, and fast ones are summed. engines/incident/watch/evidence/src/timing/tracer.rs reads both.
#include "../http/bpf/sockets.h"

#define SOCK_DGRAM 2
#define IPPROTO_UDP 17
#define RCV_SHUTDOWN 1
#define SEND_SHUTDOWN 2
#define MIN_EPHEMERAL_PORT 32768
#define MIN_SLOW_NS 20000000
// Fast exchanges are summed over 67 ms.
#define SLOT_BITS 26
// A reply that continues is reported again at this interval, up to this age.
#define STREAM_INTERVAL_NS 100000000
#define MAX_STREAM_NS 60000000000
// The write after one of this size continues the same request.
#define MIN_BULK_BYTES 8192

enum { TCP_ESTABLISHED = 1, TCP_SYN_SENT = 2 };
enum { IGNORED, TCP, UDP, UNIX };
enum { SERVE, CALL, CONNECT };
enum { IDLE, OPEN, ANSWERED, STREAMING, UNANSWERED };
// The values of `operations`.
enum { NONE, READ, READV, RECVFROM, RECVMSG, WRITE, SENDTO, SENDMSG, SPLICE, CLOSE, DIAL };

struct net {
	struct ns_common ns;
} RELOCATED;

struct sock_common___timing {
	struct {
		struct net *net;
	} skc_net;
} RELOCATED;

struct sock___timing {
	u32 sk_max_ack_backlog;
	u8 sk_shutdown;
} RELOCATED;

struct inet_connection_sock___timing {
	struct {
		u32 lrcvtime;
	} icsk_ack;
} RELOCATED;

struct tcp_sock___timing {
	u64 bytes_received;
	u32 srtt_us;
	u32 total_retrans;
	u32 snd_wnd;
} RELOCATED;

// The operation of each system call, by its number.
const volatile u8 operations[512] = {};
const volatile u64 jiffy_ns = 0;

// `RawKey`, `RawExchange` and `RawConnection` in tracer.rs have the same layouts as the next three.
struct key {
	u32 pid;
	u32 tid;
	u32 namespace;
	u32 slot;
	u16 family;
	u16 port; // the server's, in network order
	u8 transport;
	u8 side;
	u8 state;
	u8 expects_reply;
	u8 address[112]; // the server's IP address or path
};

struct exchange {
	struct key key;
	u64 start;
	u64 end;
	u64 busy;
	u64 queued;
	u32 count;
	u32 ppid;
	u32 link; // equal at both ends of a connection
	u32 rtt_us;
	u32 retransmits;
	u32 is_window_closed;
};

struct connection {
	struct exchange exchange;
	u32 inode;
	u32 turns;
	u32 bytes; // of the request's last write, or of the reply so far
	u32 ticket_bytes;
	u32 earlier_retransmits;
	u32 is_unconnected;
};

// By the address of the socket.
MAP(connections, LRU_HASH, u64, struct connection, 8192);
// The keys of the connections that may have an open exchange. The reader removes the idle ones.
MAP(awaited, LRU_HASH, u64, u8, 4096);
// The socket of each process and descriptor, which is gone when `close` returns.
MAP(descriptors, LRU_HASH, u64, u64, 8192);
MAP(sums, HASH, struct key, struct exchange, 4096);
MAP(blank, ARRAY, u32, struct connection, 1);

static __always_inline struct connection *find(u64 sock)
{
	return bpf_map_lookup_elem(&connections, &sock);
}

// Starts tracking a socket of the current process.
__noinline int track(u64 address)
{
	u32 zero = 0;
	struct connection *it = bpf_map_lookup_elem(&blank, &zero);
	if (!it || bpf_map_update_elem(&connections, &address, it, BPF_ANY) || !(it = find(address)))
		return 0;
	struct sock___http *sock = (void *)address;
	struct sock___timing *extra = (void *)address;
	struct key *key = &it->exchange.key;
	struct addresses ends = {};
	read_addresses(sock, &ends);
	key->family = ends.family;
	key->namespace = BPF_CORE_READ((struct sock_common___timing *)address, skc_net.net, ns.inum);
	bool is_server;
	if (ends.family == AF_UNIX) {
		is_server = ends.is_server;
		// A pair of sockets has no name, and the journal's streams are shut down in one direction.
		bool is_one_way = BPF_CORE_READ(extra, sk_shutdown) == (is_server ? SEND_SHUTDOWN : RCV_SHUTDOWN);
		if (!is_stream(sock) || !ends.path[0] || is_one_way)
			return 0;
		key->transport = UNIX;
		key->expects_reply = true;
		it->exchange.link = (is_server ? (u64)BPF_CORE_READ((struct unix_sock___http *)sock, peer) : address) >> 6;
		bpf_probe_read_kernel_str(key->address, sizeof(key->address), ends.path);
	} else {
		if (is_stream(sock)) {
			key->transport = TCP;
			key->expects_reply = BPF_CORE_READ((struct tcp_sock___timing *)address, bytes_received) > 1;
			// An accepted socket inherits its listener's backlog.
			is_server = BPF_CORE_READ(extra, sk_max_ack_backlog);
		} else if (BPF_CORE_READ(sock, sk_type) == SOCK_DGRAM && BPF_CORE_READ(sock, sk_protocol) == IPPROTO_UDP) {
			key->transport = UDP;
			it->is_unconnected = !ends.peer_port;
			is_server = !ends.peer_port && __builtin_bswap16(ends.local_port) < MIN_EPHEMERAL_PORT;
		} else {
			return 0;
		}
		key->port = is_server ? ends.local_port : ends.peer_port;
		it->exchange.link = __builtin_bswap16(is_server ? ends.peer_port : ends.local_port);
		bpf_probe_read_kernel(key->address, 16, is_server ? ends.local : ends.peer);
	}
	key->side = is_server ? SERVE : CALL;
	return 0;
}

// Returns the current process's parent. The shell between a program and its `system` command is skipped.
__noinline u32 invoker_pid(void)
{
	struct task_struct *parent = BPF_CORE_READ(current_task(), real_parent);
	char name[3] = {};
	bpf_core_read(name, sizeof(name), &parent->comm);
	return task_pid(name[0] == 's' && name[1] == 'h' && !name[2] ? BPF_CORE_READ(parent, real_parent) : parent);
}

// Opens an exchange of the current thread.
__noinline int begin(u64 sock, u32 pid, u64 time)
{
	struct connection *it = find(sock);
	if (!it)
		return 0;
	struct exchange *exchange = &it->exchange;
	if (exchange->key.pid != pid)
		exchange->ppid = invoker_pid();
	exchange->key.pid = pid;
	exchange->key.tid = bpf_get_current_pid_tgid();
	exchange->key.state = OPEN;
	exchange->start = time;
	exchange->count = 1;
	exchange->retransmits = 0;
	if (exchange->key.transport == TCP && exchange->key.side != SERVE)
		it->earlier_retransmits = BPF_CORE_READ((struct tcp_sock___timing *)sock, total_retrans);
	u8 present = 1;
	if (!bpf_map_lookup_elem(&awaited, &sock))
		bpf_map_update_elem(&awaited, &sock, &present, BPF_ANY);
	return 0;
}

// Reports an exchange. The socket may have been freed, unless `is_alive`.
__noinline int finish(u64 sock, u32 state, u64 time, u32 is_alive)
{
	struct connection *it = find(sock);
	if (!it)
		return 0;
	struct exchange *exchange = &it->exchange;
	exchange->key.state = state;
	exchange->end = time > exchange->start ? time : exchange->start;
	exchange->busy = exchange->end - exchange->start;
	exchange->key.slot = exchange->end >> SLOT_BITS;
	bool is_slow = exchange->busy + exchange->queued >= MIN_SLOW_NS;
	// Only this thread adds to its sum, except for connects.
	struct exchange *sum = is_slow ? NULL : bpf_map_lookup_elem(&sums, &exchange->key);
	if (sum) {
		sum->count++;
		sum->busy += exchange->busy;
		sum->end = exchange->end;
		return 0;
	}
	if (is_alive && exchange->key.transport == TCP && exchange->key.side != SERVE) {
		struct tcp_sock___timing *tcp = (void *)sock;
		exchange->rtt_us = BPF_CORE_READ(tcp, srtt_us) >> 3;
		exchange->retransmits = BPF_CORE_READ(tcp, total_retrans) - it->earlier_retransmits;
	}
	if (is_slow)
		submit(exchange, sizeof(*exchange));
	else if (bpf_map_update_elem(&sums, &exchange->key, exchange, BPF_NOEXIST))
		count_lost();
	return 0;
}

// Sets the server from a socket address of the current process.
__noinline int set_server(u64 sock, u64 name)
{
	struct connection *it = find(sock);
	if (!it || !name)
		return 0;
	struct key *key = &it->exchange.key;
	bpf_probe_read_user(&key->family, 4, (void *)name);
	if (key->family == AF_UNIX)
		bpf_probe_read_user_str(key->address, UNIX_PATH_MAX, (void *)name + 2);
	else if (key->family == AF_INET)
		bpf_probe_read_user(key->address, 4, (void *)name + 4);
	else
		bpf_probe_read_user(key->address, 16, (void *)name + 8);
	return 0;
}

// Returns a lower bound on the time for which the data of a read has been in the socket.
static __always_inline u64 unread_time(u64 sock)
{
	u32 jiffies = bpf_jiffies64() - BPF_CORE_READ((struct inet_connection_sock___timing *)sock, icsk_ack.lrcvtime);
	return (s32)jiffies > 2 ? (jiffies - 1) * jiffy_ns : 0;
}

// Handles a write, or a read into `buffer` if that is known.
__noinline int transfer(u64 sock, u32 pid, u32 is_read, u32 bytes, u64 buffer)
{
	struct connection *it = find(sock);
	if (!it)
		return 0;
	struct exchange *exchange = &it->exchange;
	struct key *key = &exchange->key;
	u64 now = bpf_ktime_get_ns(), unread = is_read && bytes && key->transport == TCP ? unread_time(sock) : 0;
	if (!bytes) {
		// A server continues with the request of a client that has left.
		if (key->state == OPEN && key->side == CALL)
			finish(sock, UNANSWERED, now, true);
	} else if (is_read ? key->side == SERVE : key->side != SERVE) {
		// Some messages have no reply, so the last one counts. A repeated datagram is a retry.
		bool is_same = key->state == OPEN && !is_read && (key->transport == UDP || it->bytes >= MIN_BULK_BYTES);
		if (!is_same) {
			exchange->queued = unread;
			exchange->is_window_closed = false;
			begin(sock, pid, now);
		} else if (key->transport == TCP && !BPF_CORE_READ((struct tcp_sock___timing *)sock, snd_wnd)) {
			exchange->is_window_closed = true;
		}
		it->bytes = bytes;
	} else {
		// A client that reads late has not waited for its server.
		now -= unread;
		if (key->state == OPEN || (key->state == IDLE && exchange->start)) {
			u8 record[5] = {};
			if (++it->turns == 2 && buffer)
				bpf_probe_read_user(record, sizeof(record), (void *)buffer);
			it->ticket_bytes = record[0] == 23 && record[1] == 3 ? 2 * (5 + (record[3] << 8 | record[4])) : 0;
			it->bytes = 0;
			key->expects_reply = true;
			finish(sock, ANSWERED, now, true);
		} else if (exchange->start && now > exchange->end + STREAM_INTERVAL_NS && now < exchange->start + MAX_STREAM_NS) {
			finish(sock, STREAMING, now, true);
		}
		it->bytes += bytes;
		// After a TLS 1.3 handshake, two records of one size are session tickets. The reply is yet to come.
		if (it->bytes == it->ticket_bytes)
			begin(sock, pid, now);
	}
	return 0;
}

static __always_inline u64 descriptor_key(u32 pid, u32 descriptor)
{
	return (u64)pid << 32 | descriptor;
}

// Returns the socket behind a descriptor, and tracks it.
__noinline u64 socket_of(u32 pid, u32 descriptor)
{
	struct stream_socket found;
	if (!find_socket(descriptor, &found) || is_compat_syscall(current_task()))
		return 0;
	u64 sock = (u64)found.sock, key = descriptor_key(pid, descriptor);
	struct connection *it = find(sock);
	if (it && it->inode == found.inode)
		return sock;
	// An entry without an inode is from the connect that returns now.
	if (!it || it->inode)
		track(sock);
	if ((it = find(sock)))
		it->inode = found.inode;
	bpf_map_update_elem(&descriptors, &key, &sock, BPF_ANY);
	return sock;
}

__noinline int closed(u32 pid, u32 descriptor)
{
	u64 key = descriptor_key(pid, descriptor), *known = bpf_map_lookup_elem(&descriptors, &key);
	if (!known)
		return 0;
	u64 sock = *known;
	bpf_map_delete_elem(&descriptors, &key);
	struct connection *it = find(sock);
	if (!it || it->exchange.key.pid != pid)
		return 0;
	if (it->exchange.key.state == OPEN)
		finish(sock, UNANSWERED, bpf_ktime_get_ns(), false);
	bpf_map_delete_elem(&connections, &sock);
	bpf_map_delete_elem(&awaited, &sock);
	return 0;
}

// Handles the return of `connect`. `state_change` times the handshakes of TCP.
__noinline int dialed(u64 sock, u32 pid, u64 name, u32 has_failed)
{
	struct connection *it = find(sock);
	if (!it)
		return 0;
	struct key *key = &it->exchange.key;
	if (key->transport == UDP) {
		set_server(sock, name);
	} else if (has_failed && !it->exchange.start && is_stream((void *)sock)) {
		u64 now = bpf_ktime_get_ns();
		key->transport = key->family == AF_UNIX ? UNIX : TCP;
		key->side = CONNECT;
		set_server(sock, name);
		begin(sock, pid, now);
		finish(sock, UNANSWERED, now, false);
	}
	// The process may yet shut down one direction, or connect again.
	if (key->family == AF_UNIX)
		bpf_map_delete_elem(&connections, &sock);
	return 0;
}

SEC("tp_btf/sys_exit")
int call_exit(u64 *ctx)
{
	struct pt_regs *regs = (void *)ctx[0];
	s64 result = ctx[1];
	u8 operation = operations[syscall_number(regs) & (sizeof(operations) - 1)];
	if (!operation || (result < 0 && operation != DIAL))
		return 0;
	u32 pid = current_pid();
	if (!pid || pid == settings.own_pid)
		return 0;
	MEASURE_COST;
	u32 descriptor = syscall_argument(regs, 0);
	if (operation == CLOSE) {
		closed(pid, descriptor);
		return 0;
	}
	u64 sock = socket_of(pid, descriptor);
	bool is_read = operation < WRITE || (operation == SPLICE && sock);
	if (operation == SPLICE && !sock)
		sock = socket_of(pid, syscall_argument(regs, 2));
	struct connection *it = sock ? find(sock) : NULL;
	if (!it)
		return 0;
	if (operation == DIAL) {
		dialed(sock, pid, syscall_argument(regs, 1), result < 0);
		return 0;
	}
	if (!it->exchange.key.transport || it->exchange.key.side == CONNECT || (!result && !is_read))
		return 0;
	if (it->is_unconnected && it->exchange.key.side == CALL) {
		u64 name = operation == SENDTO || operation == RECVFROM ? syscall_argument(regs, 4) : 0;
		if (operation == SENDMSG || operation == RECVMSG)
			bpf_probe_read_user(&name, sizeof(name), (void *)syscall_argument(regs, 1));
		if (!is_read || it->exchange.key.state == OPEN)
			set_server(sock, name);
	}
	bool has_buffer = it->turns == 1 && (operation == READ || operation == RECVFROM);
	transfer(sock, pid, is_read, result, has_buffer ? syscall_argument(regs, 1) : 0);
	return 0;
}

SEC("tp_btf/inet_sock_set_state")
int state_change(u64 *ctx)
{
	int old = ctx[1], new = ctx[2];
	if (old != TCP_SYN_SENT && new != TCP_SYN_SENT)
		return 0;
	MEASURE_COST;
	u64 sock = address_of((void *)ctx[0]), now = bpf_ktime_get_ns();
	u32 pid = new == TCP_SYN_SENT ? current_pid() : 0;
	if (pid && pid != settings.own_pid)
		track(sock);
	else if (new == TCP_SYN_SENT)
		bpf_map_delete_elem(&connections, &sock);
	struct connection *it = find(sock);
	if (!it)
		return 0;
	struct exchange *exchange = &it->exchange;
	if (new == TCP_SYN_SENT) {
		exchange->key.side = CONNECT;
		exchange->key.expects_reply = true;
		begin(sock, pid, now);
	} else if (exchange->key.side == CONNECT && new == TCP_ESTABLISHED) {
		finish(sock, ANSWERED, now, true);
		// A server that speaks first is timed from here.
		exchange->key.side = CALL;
		exchange->key.state = IDLE;
		exchange->start = now;
		exchange->link = __builtin_bswap16(BPF_CORE_READ((struct inet_sock___http *)sock, inet_sport));
	} else if (exchange->key.side == CONNECT) {
		finish(sock, UNANSWERED, now, true);
	}
	return 0;
}
