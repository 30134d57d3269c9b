// SPDX-License-Identifier: MIT OR GPL-2.0
// A user's object whose sections name no hook, as aya's do. It reports each packet, with types, and passes it on.
#include "kernel.h"

char LICENSE[] SEC("license") = "Dual MIT/GPL";

#define TC_ACT_UNSPEC -1

enum verdict { PASS = 1, DROP = 2 };

struct packet {
	u32 length;
	s16 delta;
	u8 version : 4;
	signed char offset : 4;
	bool is_local;
	enum verdict verdict;
	char device[4];
	u16 ports[2];
};

MAP(last, HASH, u32, struct packet, 4);

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 16);
} packets SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 16);
} AYA_LOGS SEC(".maps");

u32 seen;
u32 last_length;

SEC("classifier")
int report(u32 *length)
{
	// `warn!(ctx, "sent")` in the format of aya-log-common 0.2. Its length is set below.
	char log[] = "\0\0" "\0\3\0app" "\1\1\0\2" "\2\3\0app" "\3\4\0a.rs" "\4\4\0\7\0\0\0" "\5\4\0\1\0\0\0" "\x14\4\0sent";
	struct packet packet = {*length, -3, 4, -2, true, PASS, "lo", {80, 443}};
	u32 key = 7;
	log[0] = sizeof(log) - 1;
	seen++;
	last_length = *length;
	bpf_map_update_elem(&last, &key, &packet, BPF_ANY);
	bpf_ringbuf_output(&packets, &packet, sizeof(packet), 0);
	bpf_ringbuf_output(&AYA_LOGS, log, sizeof(log), 0);
	return TC_ACT_UNSPEC;
}

SEC("raw_tp")
int idle(void *ctx)
{
	return 0;
}
