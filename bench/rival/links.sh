#!/usr/bin/env bash
# Measures Shoal and Dragonfly in turns where the links are the limit. Run it with make bench-rival-links.
#
# All nodes ask for one file at once, and the seed is empty. The origin, the seed and each node have a link of the same
# rate. The time ends when the last node has the file. Unlike in bench/fanout, it includes the start of shoal desired or of
# dfget. It is divided by the bound: the time in which one node alone reads the file from the origin by plain HTTP.
#
# Dragonfly runs with its defaults, and with the best settings that were found. Those give each node one parent, so that the
# nodes form a chain. Each fetches two pieces at once, so that it passes them on early. LINK stands for the rate of a link.
#
# Each of the CASES is NODES:MBIT:MIB. The larger model gives Dragonfly's long pieces more room. common.sh lists further
# variables.
RUNS=${RUNS:-3}
CASES=${CASES:-8:200:128 16:100:128 8:200:1024 8:400:1024}
SETUPS=${SETUPS:-shoal tls;before tls;dragonfly parents=1 pieces=2 limit=LINK;dragonfly}
. "$(dirname "$0")/common.sh"

number() {
  case $1 in
  control) echo 1 ;;
  origin) echo 2 ;;
  seed) echo 3 ;;
  *) echo $(($1 + 10)) ;;
  esac
}

address() { echo "10.77.0.$(number "$1")"; }
mac() { printf '02:00:0a:4d:00:%02x' "$(number "$1")"; }

become() {
  local host=$1
  shift
  [ "$host" != control ] || exec "$@"
  exec ip netns exec "host-$host" "$@"
}

# The bytes are counted on the links, with their headers.
sent() {
  local host
  for host in origin seed; do ip -s link show "port-$host" | awk '/RX:/ {getline; printf "%s ", $1}'; done
  echo
}

# make_network builds the network of bench/fanout: one bridge, frames of 9000 bytes and fixed neighbours. The host control
# is the bridge itself, and has no limit.
make_network() {
  local host
  ip link add br0 address "$(mac control)" mtu 9000 type bridge
  ip addr add "$(address control)/24" dev br0
  ip link set br0 up
  for host in $hosts; do
    echo "neigh add $(address "$host") lladdr $(mac "$host") dev eth0 nud permanent"
  done >"$work/neighbours"
  for host in $hosts; do
    ip netns add "host-$host"
    ip link add "port-$host" mtu 9000 type veth peer name eth0 address "$(mac "$host")" mtu 9000 netns "host-$host"
    ip link set "port-$host" master br0 up
    printf '%s\n' "addr add $(address "$host")/24 dev eth0" 'link set eth0 up' 'link set lo up' |
      cat - "$work/neighbours" | ip -n "host-$host" -batch -
    on "$host" sh -c 'echo 1 >/proc/sys/net/ipv4/tcp_no_metrics_save' # no run learns from the one before
  done
}

# enter_case NODES:MBIT:MIB sets these variables, and limits each direction of each link by a token bucket.
enter_case() {
  local host
  IFS=: read -r NODES MBIT MIB <<<"$1"
  for host in $hosts; do
    tc qdisc replace dev "port-$host" root tbf rate "${MBIT}mbit" burst 128k latency 200ms
    tc -n "host-$host" qdisc replace dev eth0 root tbf rate "${MBIT}mbit" burst 128k latency 200ms
  done
}

for case in $CASES; do
  [[ $case =~ ^[0-9]+:[0-9]+:[0-9]+$ ]] || fail "the case '$case' is not NODES:MBIT:MIB, such as 8:200:128"
done
most_nodes=$(tr ' ' '\n' <<<"$CASES" | cut -d: -f1 | sort -n | tail -n 1)
hosts="origin seed $(seq "$most_nodes")"
make_network
start_servers "$most_nodes"
for case in $CASES; do
  MIB=${case##*:}
  [ -d "$work/files/m$MIB" ] || make_model "m$MIB" "$MIB" 1
done
declare -A bounds
for case in $CASES; do
  enter_case "$case"
  bounds[$case]=$(on 1 curl -sf -o /dev/null -w '%{time_total}' "$(blob_url "$work/files/m$MIB/shard-1.bin")")
done
await_first_seed
for case in $CASES; do
  enter_case "$case"
  for run in $(seq "$RUNS"); do
    for setup in "${setups[@]}"; do
      read -r system settings <<<"${setup//LINK/$((MBIT * 125))KB}"
      "run_$system" "m$MIB" $settings
      figures[bound_s]=$(calc "${bounds[$case]}")
      figures[ratio]=$(calc "$usable / ${bounds[$case]}")
      note_run "$NODES nodes, $MBIT Mbit/s, $MIB MiB" "$run" "$setup"
    done
  done
  record_case
done
