// SPDX-License-Identifier: MIT OR GPL-2.0
// The state of each connection, the recognition of HTTP, and the copying of a call's bytes to the ring buffer.
#pragma once

#include "sockets.h"

#define MAX_CONNECTIONS 32768
#define MAX_CHUNK 16384
// A call is copied up to this many iovecs and bytes. Of the rest, only the length is reported.
#define MAX_VECTORS 128
#define MAX_BYTES_PER_CALL (512 << 10)
#define PREFIX_BYTES 16
#define MAX_GREETING_BYTES 256
// With this on the stack, the deepest chain of calls takes the 8 frames and 512 bytes that Linux 5.10 allows.
#define SCAN_BLOCK 32
#define BPF_RB_NO_WAKEUP 1

// Whether connections that are not HTTP/1 are reported too, as forwarding.h decides.
const volatile u8 has_decoders = false;

// These constants and `struct chunk` are repeated in src/event.rs.
enum direction { READ, WRITE };
enum chunk_kind { CALL_START, CONTINUATION, END_OF_STREAM, CLOSE };
enum chunk_flag { FROM_START = 1, PIPELINED = 2, OVERLAPS_WRITE = 4, PLAINTEXT = 8, ENCRYPTED = 16, BULK = 32 };
// The treatment of a connection that is not HTTP/1. It is the upper byte of a chunk's flags.
enum forwarding {
	FORWARD_UNDECIDED, // nothing has been forwarded, as for HTTP/1
	FORWARD_TRIAL, // the first bytes are copied, until the reader has a verdict
	FORWARD_PAYLOAD,
	FORWARD_SIZES,
	FORWARD_NOTHING,
};
enum counter { LOST_REQUESTS, INVALID_REQUESTS, HTTP2, TLS_SOCKETS, TLS_SESSIONS, UNRECOGNIZED, COUNTERS };

struct chunk {
	u64 time;
	u64 connection;
	u64 offset;
	u64 opposite_offset;
	u32 pid;
	u32 captured;
	u32 uncaptured;
	u8 direction;
	u8 kind;
	u16 flags;
	struct addresses addresses;
	u8 data[];
};

enum mode {
	MODE_UNUSED,
	MODE_UNRECOGNIZED, // the start of every call is inspected
	MODE_RESUMED, // likewise, after a pause; it is not counted as unrecognized
	MODE_HTTP,
	MODE_OPAQUE, // it was HTTP, so the reader still needs its end
	MODE_IGNORED, // it is not HTTP/1, and no longer inspected
};

enum origin { ORIGIN_UNSEEN, ORIGIN_CREATED, ORIGIN_ACCEPTED };

// A `struct sock`, or an `SSL` of a process.
struct connection_key {
	u64 object;
	u64 process;
};

struct connection {
	u64 id;
	u64 offsets[2];
	u32 sequence_numbers[2];
	u32 inode;
	u32 pid;
	u32 window;
	// Requests without a final response. It is -1 if the response came before the request's write returned.
	s32 unanswered;
	u8 has_sequence_number[2];
	u8 mode;
	u8 request_direction;
	u8 is_from_start;
	u8 is_pipelined;
	u8 is_writing;
	u8 uses_sequence_numbers;
	u8 forwarding;
	u8 forwarding_flags; // ENCRYPTED and BULK
	u8 was_http;
	u8 last_direction;
	u32 run_length; // the number of consecutive calls in `last_direction`
	u64 reported_at;
	struct addresses addresses;
};

struct skip_hint {
	u64 offsets[2];
};

MAP(connections, LRU_HASH, struct connection_key, struct connection, MAX_CONNECTIONS);
// By connection ID, the offsets up to which the reader needs only lengths.
MAP(skip_hints, LRU_HASH, u64, struct skip_hint, 4096);
MAP(counters, PERCPU_ARRAY, u32, s64, COUNTERS);
// The number of pauses and resumptions, so it is odd during a pause. The programs are attached one by one, and this
// starts and stops them all at once.
MAP(window_number, ARRAY, u32, u32, 1);

// The `options` of the global functions, which can take only five scalars. The lowest bit is the direction.
#define KIND_SHIFT 1
#define OPTION_KIND(options) ((options) >> KIND_SHIFT & 3)
#define OPTION_STARTS_REQUEST 8
#define CONTINUE(options) (((options) & WRITE) | CONTINUATION << KIND_SHIFT)

struct iovec {
	u64 base;
	u64 length;
};

static __always_inline u64 clamp(u64 value, u64 max)
{
	// Keeps the compiler from comparing a copy, of which the verifier would learn nothing.
	asm volatile("" : "+r"(value));
	if (value > max)
		value = max;
	asm volatile("" : "+r"(value));
	return value;
}

// Returns the smaller of two sizes below 2^63. It has no branch, whose two sides the verifier would follow through
// every later round of a loop.
static __always_inline u64 min(u64 a, u64 b)
{
	s64 difference = a - b, mask = difference >> 63;
	asm volatile("" : "+r"(mask));
	return b + (difference & mask);
}

static __always_inline void add(u32 counter, s64 amount)
{
	s64 *value = bpf_map_lookup_elem(&counters, &counter);
	if (value)
		__sync_fetch_and_add(value, amount);
}

static __always_inline u32 current_window(void)
{
	u32 zero = 0, *window = bpf_map_lookup_elem(&window_number, &zero);
	return window ? *window : 0;
}

static __always_inline bool is_paused(void)
{
	return current_window() & 1;
}

static __always_inline struct connection *find_connection(u64 object, u64 process)
{
	struct connection_key key = { object, process };
	return bpf_map_lookup_elem(&connections, &key);
}

static __always_inline void remove_connection(u64 object, u64 process)
{
	struct connection_key key = { object, process };
	bpf_map_delete_elem(&connections, &key);
}

static __always_inline u64 new_connection_id(void)
{
	return bpf_ktime_get_ns() ^ (u64)bpf_get_prandom_u32() << 32;
}

__noinline int create_connection(u64 object, u64 process, u64 inode, u64 origin)
{
	bool is_from_start = origin != ORIGIN_UNSEEN;
	struct connection_key key = { object, process };
	struct connection connection = { .inode = inode, .is_from_start = is_from_start };
	connection.addresses.is_server = origin == ORIGIN_ACCEPTED;
	connection.id = new_connection_id();
	connection.window = current_window();
	if (connection.window && !is_from_start)
		connection.mode = MODE_RESUMED;
	return bpf_map_update_elem(&connections, &key, &connection, BPF_ANY);
}

// Presents a connection from before a pause to the reader as a new one, whose start was not seen. Pipelining is
// remembered, as is a socket that is not HTTP.
__noinline int resume_connection(u64 object, u64 process)
{
	struct connection *connection = find_connection(object, process);
	if (!connection)
		return 0;
	connection->id = new_connection_id();
	connection->offsets[READ] = connection->offsets[WRITE] = 0;
	connection->has_sequence_number[READ] = connection->has_sequence_number[WRITE] = false;
	connection->unanswered = 0;
	connection->is_from_start = connection->is_writing = false;
	// The address of an `SSL` may belong to another connection by now.
	if (process)
		__builtin_memset(&connection->addresses, 0, sizeof(connection->addresses));
	connection->was_http = !process && (connection->was_http || connection->mode == MODE_HTTP);
	connection->run_length = 0;
	// The new decoder may understand what the last one had given up on.
	if (process || connection->forwarding == FORWARD_SIZES)
		connection->forwarding = FORWARD_UNDECIDED;
	if (process || connection->mode == MODE_UNUSED || connection->mode == MODE_HTTP)
		connection->mode = MODE_RESUMED;
	connection->window = current_window();
	return 0;
}

// Finds a connection at the start of a program.
static __always_inline struct connection *find_current_connection(u64 object, u64 process)
{
	struct connection *connection = find_connection(object, process);
	if (connection && connection->window != current_window())
		resume_connection(object, process);
	return connection;
}

static __always_inline bool is_forwarded(struct connection *connection)
{
	return connection->forwarding != FORWARD_UNDECIDED && connection->forwarding != FORWARD_NOTHING;
}

// Returns whether the connection's calls are inspected or reported.
static __always_inline bool is_followed(struct connection *connection)
{
	return connection->mode <= MODE_HTTP ||
	       (has_decoders && connection->mode == MODE_IGNORED && connection->forwarding != FORWARD_NOTHING);
}

static __always_inline void add_unanswered(struct connection *connection, s32 count)
{
	connection->unanswered += count;
	if (connection->unanswered > 1)
		connection->is_pipelined = true;
}

// Counts " HTTP/1." in up to SCAN_BLOCK bytes.
__noinline int count_in_block(u64 address, u64 length)
{
	const u64 pattern = 0x20485454502f312e;
	u8 block[SCAN_BLOCK] = {};
	u64 window = 0, count = 0;
	bpf_probe_read_user(block, clamp(length, SCAN_BLOCK), (void *)address);
#pragma nounroll
	for (u32 i = 0; i < SCAN_BLOCK; i++) {
		window = window << 8 | block[i];
		u64 difference = window ^ pattern;
		// Without the barrier this becomes a branch, and the verifier follows both sides in every round.
		u64 negated = -difference;
		asm volatile("" : "+r"(negated));
		count += ~(difference | negated) >> 63;
	}
	return count;
}

// Counts the request lines in a chunk that is dropped, so that the number of lost requests is known.
__noinline int count_request_lines(u64 address, u64 length)
{
	const u64 step = SCAN_BLOCK - 7;
	int count = 0;
#pragma nounroll
	for (u64 start = 0; start < MAX_CHUNK && start < length; start += step)
		count += count_in_block(address + start, length - start);
	return count;
}

static __always_inline bool output(struct connection *connection, bool is_plaintext, u64 address, u64 length,
				   u64 options, u64 capacity)
{
	bool is_write = options & WRITE;
	// Read first, so that the chunks which it counts are earlier in the ring buffer.
	u64 opposite_offset = is_write ? connection->offsets[READ] : connection->offsets[WRITE];
	struct chunk *chunk = bpf_ringbuf_reserve(&events, sizeof(*chunk) + capacity, 0);
	if (!chunk)
		return false;
	chunk->time = bpf_ktime_get_ns();
	chunk->connection = connection->id;
	chunk->offset = is_write ? connection->offsets[WRITE] : connection->offsets[READ];
	chunk->opposite_offset = opposite_offset;
	chunk->pid = connection->pid;
	chunk->direction = is_write;
	chunk->kind = OPTION_KIND(options);
	chunk->flags = connection->is_from_start * FROM_START | connection->is_pipelined * PIPELINED |
		       connection->is_writing * OVERLAPS_WRITE | is_plaintext * PLAINTEXT | connection->forwarding_flags |
		       connection->forwarding << 8;
	chunk->addresses = connection->addresses;
	chunk->captured = 0;
	if (capacity && !bpf_probe_read_user(chunk->data, clamp(length, capacity), (void *)address))
		chunk->captured = length;
	chunk->uncaptured = length - chunk->captured;
	// The reader polls. A wakeup would cost the traced process more than the copy does.
	bpf_ringbuf_submit(chunk, BPF_RB_NO_WAKEUP);
	return true;
}

// Reports the next `length` bytes of a stream: up to MAX_CHUNK at `address`, or any number without an address. Returns
// whether the ring buffer had space.
static __noinline int send_to(struct connection *connection, u64 process, u64 address, u64 length, u64 options)
{
	// A reservation has a constant size. Unlike a per-CPU buffer, it is safe from preemption.
	bool is_sent;
	if (!address)
		is_sent = output(connection, process, address, length, options, 0);
	else if (length <= 320)
		is_sent = output(connection, process, address, length, options, 320);
	else if (length <= 1280)
		is_sent = output(connection, process, address, length, options, 1280);
	else if (length <= 4096)
		is_sent = output(connection, process, address, length, options, 4096);
	else
		is_sent = output(connection, process, address, length, options, MAX_CHUNK);
	// Only now may a chunk of the other direction include these bytes in its `opposite_offset`.
	if (options & WRITE)
		connection->offsets[WRITE] += length;
	else
		connection->offsets[READ] += length;
	if (is_sent)
		return true;
	count_lost();
	if (address && connection->mode == MODE_HTTP && (options & WRITE) == connection->request_direction) {
		int count = count_request_lines(address, length);
		add(LOST_REQUESTS, count);
		if (count > 0)
			add_unanswered(connection, options & OPTION_STARTS_REQUEST ? count - 1 : count);
	}
	return false;
}

// Calls `send_to`. This is verified only once, but costs a lookup, since a global function cannot take a pointer.
__noinline int send_chunk(u64 object, u64 process, u64 address, u64 length, u64 options)
{
	struct connection *connection = find_connection(object, process);
	return connection && send_to(connection, process, address, length, options);
}

// Returns whether 16 bytes start with a method, a space and the start of a target.
__noinline int is_request_start(u64 low, u64 high)
{
	const u64 connect = 0x205443454e4e4f43;
	const u32 http = 0x70747468;
	if (low == connect)
		return true;
#pragma nounroll
	for (u32 i = 0; i <= 10; i++) {
		u8 byte = low;
		low = low >> 8 | high << 56;
		high >>= 8;
		if (byte == ' ')
			return i >= 3 && ((u8)low == '/' || (u8)low == '*' || (u32)low == http);
		if (byte < 'A' || byte > 'Z')
			return false;
	}
	return false;
}

// Returns whether the few bytes of a call may be a piece of a request line. A whole line, as in Redis's inline commands,
// is none. Neither is the length at the start of MySQL's greeting.
__noinline int is_request_piece(u64 low, u64 high, u64 length)
{
	u8 first = low, second = low >> 8, last = (length > 8 ? high : low) >> (length - 1) % 8 * 8;
	return length < 12 && first >= 'A' && first <= 'Z' && (length == 1 || second) && last != '\n';
}

enum content { CONTENT_NONE, CONTENT_BODY, CONTENT_REQUEST, CONTENT_RESPONSE };

// Inspects the first bytes of a call. Returns CONTENT_NONE if the connection is not HTTP/1.
static __always_inline int inspect_call(struct connection *connection, u64 process, u64 address, u64 length, u64 direction)
{
	const u64 status_line = 0x002e312f50545448, http2_preface = 0x5448202a20495250;
	union {
		u64 words[2];
		u8 bytes[PREFIX_BYTES];
	} prefix = {};
	// A database may switch to TLS at its start. Later, the values that it carries may look like anything.
	bool is_decoded = connection->forwarding == FORWARD_PAYLOAD && connection->offsets[READ] > MAX_GREETING_BYTES;
	if (connection->mode == MODE_IGNORED || is_decoded)
		return CONTENT_NONE;
	if (address)
		bpf_probe_read_user(&prefix, clamp(length, PREFIX_BYTES), (void *)address);
	// Of a recognized connection, only TLS records are of interest here. Text that looks like HTTP is a value.
	if (connection->forwarding == FORWARD_PAYLOAD && prefix.bytes[0] >= 'A')
		return CONTENT_NONE;
	bool is_response = (prefix.words[0] & 0x00ffffffffffffff) == status_line;
	bool is_request = address && !is_response && is_request_start(prefix.words[0], prefix.words[1]);
	if (connection->mode != MODE_HTTP) {
		bool is_first = connection->mode == MODE_UNUSED, is_resumed = connection->mode == MODE_RESUMED;
		bool is_http2 = prefix.words[0] == http2_preface;
		bool is_tls = !process && (prefix.bytes[0] == 0x16 || prefix.bytes[0] == 0x17) && prefix.bytes[1] == 3 &&
			      prefix.bytes[2] >= 1 && prefix.bytes[2] <= 4;
		// The request line may arrive in pieces that are too short to recognize.
		bool may_be_request = is_first && connection->is_from_start && is_request_piece(prefix.words[0], prefix.words[1], length);
		if (is_first && process)
			add(TLS_SESSIONS, 1);
		// A Redis client may write a value in a call of its own, even before the reader has a verdict.
		if (has_decoders && is_first && connection->is_from_start && prefix.bytes[0] == '*' &&
		    prefix.bytes[1] >= '1' && prefix.bytes[1] <= '9') {
			connection->mode = MODE_IGNORED;
			return CONTENT_NONE;
		}
		if (!is_response && !is_request && !may_be_request && !is_http2 && !is_tls) {
			if (is_first) {
				add(UNRECOGNIZED, 1);
				connection->mode = MODE_UNRECOGNIZED;
			}
			return CONTENT_NONE;
		}
		if (!is_first && !is_resumed)
			add(UNRECOGNIZED, -1);
		if (is_http2 || is_tls) {
			add(is_tls ? TLS_SOCKETS : HTTP2, 1);
			connection->mode = MODE_IGNORED;
			connection->forwarding_flags |= is_tls * ENCRYPTED;
			return CONTENT_NONE;
		}
		if (is_response && !is_first && connection->is_from_start)
			add(INVALID_REQUESTS, 1);
		connection->mode = MODE_HTTP;
		connection->forwarding = FORWARD_UNDECIDED;
		connection->request_direction = is_response ? !direction : direction;
	}
	if (direction == connection->request_direction) {
		if (!is_request)
			return CONTENT_BODY;
		add_unanswered(connection, 1);
		return CONTENT_REQUEST;
	}
	if (is_response && prefix.bytes[9] != '1')
		connection->unanswered = direction == READ && connection->is_writing && !connection->unanswered ? -1 : 0;
	return is_response ? CONTENT_RESPONSE : CONTENT_BODY;
}

// Reports up to MAX_BYTES_PER_CALL bytes of one buffer.
__noinline int send_buffer(u64 object, u64 process, u64 address, u64 length, u64 options)
{
#pragma nounroll
	for (u32 i = 0; i < MAX_BYTES_PER_CALL / MAX_CHUNK && length; i++) {
		u64 size = min(length, MAX_CHUNK);
		send_chunk(object, process, address, size, options);
		options = CONTINUE(options);
		address += size;
		length -= size;
	}
	return 0;
}

// The bytes that one call has transferred.
struct call {
	u64 address; // of a buffer or of iovecs; 0 if the bytes did not pass through the process
	u64 vectors; // 0 for a buffer
	u64 length;
	u64 direction;
};

// Reports `length` bytes from a list of iovecs, of which it copies up to MAX_BYTES_PER_CALL. `options_and_vectors` has
// the number of iovecs in its upper half.
__noinline int send_vectors(u64 object, u64 process, u64 address, u64 length, u64 options_and_vectors)
{
	u64 vectors = options_and_vectors >> 32, options = (u32)options_and_vectors;
	u64 budget = min(length, MAX_BYTES_PER_CALL);
#pragma nounroll
	for (u32 i = 0; i < MAX_VECTORS && i < vectors && budget; i++) {
		struct iovec segment;
		if (bpf_probe_read_user(&segment, sizeof(segment), (struct iovec *)address + i))
			break;
		u64 size = min(segment.length, budget);
		send_buffer(object, process, segment.base, size, options);
		// The call starts with its first byte, which may follow empty iovecs. This has no branch either.
		u64 mask = -min(size, 1);
		options = (options & ~mask) | (CONTINUE(options) & mask);
		budget -= size;
		length -= size;
	}
	if (length)
		send_chunk(object, process, 0, length, options);
	return 0;
}

// Returns the offset up to which the reader needs only lengths.
static __always_inline u64 skip_hint(struct connection *connection, u64 direction)
{
	struct skip_hint *hint = bpf_map_lookup_elem(&skip_hints, &connection->id);
	return !hint ? 0 : direction == WRITE ? hint->offsets[WRITE] : hint->offsets[READ];
}
