#!/usr/bin/env bash
# TiKV's own client against `qd kv serve`: tests/real/kv/tikv.sh [PATH_OF_QD [--short]]
# Builds the client outside the workspace (its dependencies are many).
set -euo pipefail
cd "$(dirname "$0")/../../.."
qd=$(realpath "${1:-target/release/qd}")
[ -x "$qd" ] || { echo "there is no $qd; cargo build --release -p quarterdeck makes it"; exit 2; }
build_dir=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools/tikv")
cargo build --quiet --locked --release --examples --manifest-path tests/real/kv/tikv/Cargo.toml --target-dir "$build_dir"
exec "$build_dir/release/examples/qd-real-tikv" "$qd" "${@:2}"
