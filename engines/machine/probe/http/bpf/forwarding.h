// SPDX-License-Identifier: MIT OR GPL-2.0
// How much of a call is reported. For a connection that is not HTTP/1, that depends on the verdict of its decoder.
#pragma once

#include "streams.h"

// While the reader has not recognized the protocol, this much is copied. After that, only short calls that may start a
// request or a response are.
#define MAX_TRIAL_BYTES (512 << 10)
#define MAX_OPENING_BYTES 4096
#define OPENING_CALLS 2
// After this many calls in one direction, of which only sizes are needed, one call in each interval is reported.
#define BULK_CALLS 32
#define BULK_INTERVAL_NANOS 2000000
#define SSH_PORT __builtin_bswap16(22)

// By connection ID, the `enum forwarding` that the reader wants.
MAP(verdicts, LRU_HASH, u64, u8, 4096);
// The processes whose plaintext is seen. The timing of their TLS sockets would count each request twice.
MAP(tls_processes, LRU_HASH, u32, u8, 8192);

static __always_inline bool has_plaintext(void)
{
	u32 process = bpf_get_current_pid_tgid() >> 32;
	return bpf_map_lookup_elem(&tls_processes, &process);
}

__noinline int note_plaintext(void)
{
	u32 process = bpf_get_current_pid_tgid() >> 32;
	u8 present = 1;
	return has_decoders && !has_plaintext() && bpf_map_update_elem(&tls_processes, &process, &present, BPF_ANY);
}

// Returns whether a connection is a socketpair, which has no server, or SSH, which may carry the probe's own output.
static __always_inline bool is_excluded(struct addresses *addresses)
{
	const u32 ssh = 0x00687373, sshd = 0x64687373;
	u32 name[4] = {};
	bpf_get_current_comm(name, sizeof(name));
	if (name[0] == ssh || name[0] == sshd)
		return true;
	if (addresses->family == AF_UNIX)
		return !addresses->path[0] && !addresses->path[1];
	return addresses->local_port == SSH_PORT || addresses->peer_port == SSH_PORT;
}

static __always_inline bool is_skipped_as_bulk(struct connection *connection)
{
	if (connection->run_length < BULK_CALLS)
		return false;
	connection->forwarding_flags |= BULK;
	u64 now = bpf_ktime_get_ns();
	if (now - connection->reported_at < BULK_INTERVAL_NANOS)
		return true;
	connection->reported_at = now;
	return false;
}

// Returns the `enum forwarding` for one call on a connection that is not HTTP/1.
__noinline int forward_call(u64 object, u64 process, u64 direction, u64 length)
{
	struct connection *connection = find_connection(object, process);
	if (!connection || connection->was_http || connection->forwarding == FORWARD_NOTHING)
		return FORWARD_NOTHING;
	bool is_known = is_forwarded(connection);
	u8 *verdict = bpf_map_lookup_elem(&verdicts, &connection->id);
	u8 forwarding = verdict ? *verdict : connection->forwarding;
	if (!is_known)
		forwarding = is_excluded(&connection->addresses) ? FORWARD_NOTHING : FORWARD_TRIAL;
	// The inspection has seen a Redis command, or the preface of HTTP/2, which may come after the server's first frame.
	if (forwarding == FORWARD_TRIAL && connection->mode == MODE_IGNORED)
		forwarding = FORWARD_PAYLOAD;
	if (connection->forwarding_flags & ENCRYPTED && forwarding != FORWARD_NOTHING)
		forwarding = has_plaintext() ? FORWARD_NOTHING : FORWARD_SIZES;
	connection->forwarding = forwarding;
	if (forwarding == FORWARD_NOTHING && is_known)
		send_chunk(object, process, 0, 0, CLOSE << KIND_SHIFT);
	connection->run_length = connection->last_direction == direction ? connection->run_length + 1 : 1;
	connection->last_direction = direction;
	bool is_opening = connection->run_length <= OPENING_CALLS && length <= MAX_OPENING_BYTES;
	u64 total = connection->offsets[READ] + connection->offsets[WRITE];
	if (forwarding == FORWARD_TRIAL && total > MAX_TRIAL_BYTES && !is_opening)
		forwarding = FORWARD_SIZES;
	return forwarding == FORWARD_SIZES && is_skipped_as_bulk(connection) ? FORWARD_NOTHING : forwarding;
}

static __always_inline void report_call(struct connection *connection, u64 object, u64 process, struct call *call)
{
	u64 length = call->length, options = call->direction;
	u64 *offset = call->direction == WRITE ? &connection->offsets[WRITE] : &connection->offsets[READ];
	struct iovec first = { call->address, length };
	if (call->vectors) {
		bpf_probe_read_user(&first, sizeof(first), (struct iovec *)call->address);
		if (!first.length && call->vectors > 1)
			bpf_probe_read_user(&first, sizeof(first), (struct iovec *)call->address + 1);
	}
	connection->pid = current_pid();
	int content = inspect_call(connection, process, first.base, min(first.length, length), call->direction);
	int forwarding = FORWARD_PAYLOAD;
	if (content == CONTENT_NONE)
		forwarding = has_decoders ? forward_call(object, process, call->direction, length) : FORWARD_NOTHING;
	if (forwarding == FORWARD_NOTHING) {
		*offset += length;
		return;
	}
	if (content == CONTENT_REQUEST)
		options |= OPTION_STARTS_REQUEST;
	// A hint is about a long body or a tunnel, so a call that starts with a head is not worth the lookup.
	u64 until = content == CONTENT_BODY ? skip_hint(connection, call->direction) : 0;
	if (until == ~0ull) {
		connection->mode = MODE_OPAQUE;
		return;
	}
	bool is_copied = forwarding != FORWARD_SIZES && call->address && *offset + length > until;
	// Most calls fit into one chunk.
	if (!is_copied || (length <= first.length && length <= MAX_CHUNK)) {
		send_to(connection, process, is_copied ? first.base : 0, length, options);
	} else if (call->vectors) {
		send_vectors(object, process, call->address, length, call->vectors << 32 | options);
	} else {
		send_buffer(object, process, call->address, length, options);
		if (length > MAX_BYTES_PER_CALL)
			send_chunk(object, process, 0, length - MAX_BYTES_PER_CALL, CONTINUE(options));
	}
}

// Reports the end of a connection and forgets it. If the report is lost, a later hook may try again.
static __always_inline void report_close(struct connection *connection, u64 object, u64 process)
{
	bool is_known = connection->mode == MODE_HTTP || connection->mode == MODE_OPAQUE || is_forwarded(connection);
	if (!is_known || send_chunk(object, process, 0, 0, CLOSE << KIND_SHIFT) || process)
		remove_connection(object, process);
}
