// SPDX-License-Identifier: MIT OR GPL-2.0
// An object for the tests with a valid program, and one that the verifier rejects.
#include "kernel.h"

char LICENSE[] SEC("license") = "Dual MIT/GPL";

MAP(counts, HASH, u32, u64, 1);

SEC("raw_tp/sys_exit")
int accepted(u64 *ctx)
{
	return 0;
}

SEC("tp_btf/sys_exit")
int unchecked(u64 *ctx)
{
	u32 key = 0;
	return *(u64 *)bpf_map_lookup_elem(&counts, &key);
}
