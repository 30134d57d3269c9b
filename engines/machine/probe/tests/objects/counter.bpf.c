// SPDX-License-Identifier: MIT OR GPL-2.0
// A user's object for the tests. It reports system calls that return MARK, in a map and in both kinds of buffer.
#include "kernel.h"

char LICENSE[] SEC("license") = "Dual MIT/GPL";

#define MARK 0x71647465737421
#define BPF_F_CURRENT_CPU 0xffffffffULL

MAP(counts, HASH, u32, u64, 16);

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 16);
} ring SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_PERF_EVENT_ARRAY);
	__uint(key_size, 4);
	__uint(value_size, 4);
} samples SEC(".maps");

SEC("raw_tp/sys_exit")
int count_marks(u64 *ctx)
{
	u32 key = 0x04030201;
	u64 one = 1, *count;
	if (ctx[1] != MARK)
		return 0;
	if ((count = bpf_map_lookup_elem(&counts, &key)))
		__sync_fetch_and_add(count, 1);
	else
		bpf_map_update_elem(&counts, &key, &one, BPF_ANY);
	bpf_ringbuf_output(&ring, &key, sizeof(key), 0);
	bpf_perf_event_output(ctx, &samples, BPF_F_CURRENT_CPU, &key, sizeof(key));
	return 0;
}

SEC("cgroup/dev")
int allow_devices(void *ctx)
{
	return 1;
}
