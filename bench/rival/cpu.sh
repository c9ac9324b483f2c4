#!/usr/bin/env bash
# Measures Shoal and Dragonfly in turns where the CPUs are the limit. Run it with make bench-rival-cpu, on a quiet machine.
#
# NODES empty nodes get a model of MIB MiB in FILES files together, through an empty seed, over loopback. A node's CPU time
# includes dfget, and counts until the node is idle again. The model is usable when the last node has the files.
#
# Dragonfly chooses pieces of 16 MiB for a shard of 5 GB, but only 4 MiB for these files. So its best set-ups name that
# length. common.sh lists further variables.
NODES=${NODES:-8} MIB=${MIB:-512} FILES=${FILES:-2} RUNS=${RUNS:-3}
if [ -z "${SETUPS:-}" ]; then
  SETUPS='shoal tls;before tls;dragonfly length=16mib level=warn sha256=yes'
  SETUPS+=';shoal plaintext;before plaintext;dragonfly length=16mib level=warn;dragonfly'
fi
. "$(dirname "$0")/common.sh"

address() {
  case $1 in
  origin | control) echo 127.0.0.1 ;;
  seed) echo 127.0.0.2 ;;
  *) echo "127.0.1.$1" ;;
  esac
}

become() {
  shift
  exec "$@"
}

# The current set-up names the function for its seed in the variable uploads.
sent() { echo "$(awk '/^wchar/ {print $2}' "/proc/$registry/io") $($uploads)"; }

start_servers "$NODES"
make_model speed "$MIB" "$FILES"
await_first_seed
for run in $(seq "$RUNS"); do
  for setup in "${setups[@]}"; do
    read -r system settings <<<"$setup"
    "run_$system" speed $settings
    note_run "$NODES nodes, loopback, $MIB MiB" "$run" "$setup"
  done
done
record_case
