// SPDX-License-Identifier: MIT OR GPL-2.0
// The start of every packet that an interface receives. Packets always pass unchanged.
#include "cost.h"

#define XDP_PASS 2
#define CAPTURE_BYTES 160

struct xdp_md {
	u32 data;
	u32 data_end;
};

struct packet_event {
	u64 time;
	u64 length;
	u8 bytes[CAPTURE_BYTES];
};

SEC("xdp")
int packet(struct xdp_md *ctx)
{
	MEASURE_COST;
	u64 start = ctx->data, end = ctx->data_end;
	struct packet_event event = { .time = bpf_ktime_get_ns(), .length = end - start };
	u64 captured = event.length;
	barrier_var(captured);
	if (captured > CAPTURE_BYTES)
		captured = CAPTURE_BYTES;
	bpf_probe_read_kernel(event.bytes, captured, (void *)start);
	submit(&event, offsetof(struct packet_event, bytes) + captured);
	return XDP_PASS;
}
