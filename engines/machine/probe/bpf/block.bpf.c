// SPDX-License-Identifier: MIT OR GPL-2.0
// Histograms of the time from issuing a block request to its completion, by disk and operation.
#include "cost.h"

#define BUCKETS 32
#define REQ_OP_MASK 0xff

struct gendisk {
	char disk_name[32];
} RELOCATED;

struct request_queue {
	struct gendisk *disk;
} RELOCATED;

struct request {
	struct request_queue *q;
	struct gendisk *rq_disk; // before Linux 5.17
	unsigned int cmd_flags;
	struct bio *bio;
} RELOCATED;

const volatile u8 is_filtered = 0;

struct histogram_key {
	char disk[32];
	u32 operation;
};

// Bucket N counts latencies below 2^(N+1) microseconds.
struct histogram {
	u64 total_nanos;
	u64 bytes;
	u64 errors;
	u64 buckets[BUCKETS];
};

// The first bio of each request that the target has created. A request is often issued by another task.
MAP(target_bios, LRU_HASH, u64, u8, 16384);
MAP(issued, HASH, u64, u64, 16384);
MAP(histograms, HASH, struct histogram_key, struct histogram, 1024);

static __always_inline int create(u64 bio)
{
	u8 present = 1;
	if (!is_target(current_task()))
		bpf_map_delete_elem(&target_bios, &bio);
	else if (bpf_map_update_elem(&target_bios, &bio, &present, BPF_ANY))
		count_lost();
	return 0;
}

static __always_inline int issue(u64 request)
{
	u64 bio = (u64)BPF_CORE_READ((struct request *)request, bio), now = bpf_ktime_get_ns();
	if (is_filtered && bpf_map_delete_elem(&target_bios, &bio))
		return 0;
	MEASURE_COST;
	if (bpf_map_update_elem(&issued, &request, &now, BPF_ANY))
		count_lost();
	return 0;
}

// Before Linux 5.11 the first argument of these tracepoints is the queue. Later kernels reject the programs for them,
// which read an argument that does not exist.
SEC("tp_btf/block_getrq")
int create_with_queue(u64 *ctx)
{
	return create(ctx[1]);
}

SEC("tp_btf/block_getrq")
int create_plain(u64 *ctx)
{
	return create(ctx[0]);
}

SEC("tp_btf/block_rq_issue")
int issue_with_queue(u64 *ctx)
{
	return issue(ctx[1]);
}

SEC("tp_btf/block_rq_issue")
int issue_plain(u64 *ctx)
{
	return issue(ctx[0]);
}

SEC("tp_btf/block_rq_complete")
int complete(u64 *ctx)
{
	u64 address = ctx[0], *start = bpf_map_lookup_elem(&issued, &address);
	if (!start)
		return 0;
	MEASURE_COST;
	u64 nanos = bpf_ktime_get_ns() - *start;
	bpf_map_delete_elem(&issued, &address);

	struct request *request = (void *)address;
	struct gendisk *disk = bpf_core_field_exists(request->rq_disk) ? BPF_CORE_READ(request, rq_disk) :
									 BPF_CORE_READ(request, q, disk);
	// Commands to a controller have no disk.
	if (!disk)
		return 0;
	struct histogram_key key = { .operation = BPF_CORE_READ(request, cmd_flags) & REQ_OP_MASK };
	bpf_core_read_str(key.disk, sizeof(key.disk), &disk->disk_name);
	struct histogram *histogram = bpf_map_lookup_elem(&histograms, &key);
	if (!histogram) {
		struct histogram empty = {};
		bpf_map_update_elem(&histograms, &key, &empty, BPF_NOEXIST);
		histogram = bpf_map_lookup_elem(&histograms, &key);
	}
	if (!histogram) {
		count_lost();
		return 0;
	}
	u64 bucket = 0;
#pragma nounroll
	for (u64 micros = nanos / 1000; micros > 1 && bucket < BUCKETS - 1; micros >>= 1)
		bucket++;
	barrier_var(bucket);
	__sync_fetch_and_add(&histogram->total_nanos, nanos);
	__sync_fetch_and_add(&histogram->bytes, (u32)ctx[2]);
	__sync_fetch_and_add(&histogram->errors, (u8)ctx[1] != 0);
	__sync_fetch_and_add(&histogram->buckets[bucket & (BUCKETS - 1)], 1);
	return 0;
}
