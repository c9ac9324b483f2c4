# What cpu.sh and links.sh share: private namespaces, the choice of set-ups, the origin and the models.
#
# Hosts are origin, control, seed and the nodes 1, 2, 3 and so on. The seed is Shoal's mirror or Dragonfly's seed peer.
# Control is Shoal's tracker or Dragonfly's scheduler. The script that sources this file defines three functions:
#
#   address HOST            prints the host's IP address
#   become HOST COMMAND...  replaces the shell by a command on that host
#   sent                    prints how many bytes the origin and the seed have sent
#
# Both scripts need Linux, bash 5, curl 7.84, openssl, unshare, iproute2, and room for four more copies of the model than
# there are nodes. make bench-rival passes these variables on:
#
#   SETUPS     the set-ups, separated by semicolons. Each is a system and its settings: see shoal.sh and dragonfly.sh.
#   SYSTEMS    leaves out the set-ups of other systems. The default is "shoal dragonfly", and also "before" with BEFORE.
#   RUNS       how often each set-up runs
#   RIVAL_OUT  the file for the raw results, or none. They replace those of the same case.
#   DATA       a folder for all data, by default in memory
#   LOGS       a folder that gets the logs
set -euo pipefail
export LC_ALL=C
here=$(dirname "${BASH_SOURCE[0]}")
. "$here/measure.sh"
. "$here/shoal.sh"
. "$here/dragonfly.sh"

fail() {
  echo "$*" >&2
  exit 1
}

# need_program VARIABLE WHAT [ADVICE]
need_program() {
  local path=${!1:-}
  if [ ! -f "$path" ] || [ ! -x "$path" ]; then
    fail "$1='$path' is not a program: set it to the path of $2${3:+. $3}"
  fi
}

# choose_setups sets the array setups, and checks that their programs exist.
choose_setups() {
  local all setup system
  IFS=';' read -ra all <<<"$SETUPS"
  setups=()
  for setup in "${all[@]}"; do
    system=${setup%% *}
    case $system in
    shoal | before | dragonfly) ;;
    *) fail "the set-up '$setup' has to begin with shoal, before or dragonfly" ;;
    esac
    if [[ " ${SYSTEMS:-shoal dragonfly ${BEFORE:+before}} " == *" $system "* ]]; then
      setups+=("$setup")
    fi
  done
  [ ${#setups[@]} != 0 ] || fail "no set-up is left: name its system in SYSTEMS, and set BEFORE for the system before"
  if uses dragonfly; then need_dragonfly; fi
  if uses before; then need_program SHOAL_BEFORE "the shoal of an earlier release" "make bench-rival builds it for BEFORE=COMMIT"; fi
  need_program SHOAL shoal
  need_program REGISTRY "the registry distribution"
  need_program RECORD "the program of bench/rival/record"
}

# uses SYSTEM succeeds if a set-up has this system.
uses() { [[ " ${setups[*]%% *} " == *" $1 "* ]]; }

# isolate starts the script again in private namespaces, and creates its folder $work. No program can reach anything
# outside: the network has no route out, names resolve only locally, and the sockets in /run are hidden.
isolate() {
  if [ -z "${SHOAL_RIVAL_INSIDE:-}" ]; then
    SHOAL_RIVAL_INSIDE=1 exec unshare --map-root-user --net --mount --uts bash "$0"
  fi
  unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
  work=$(mktemp -d "${DATA:-/dev/shm}/shoal-rival.XXXXXX")
  servers=() seed=() control=() nodes=() clients=() # the IDs of processes
  trap finish EXIT
  trap 'exit 1' INT TERM
  mkdir "$work/log" "$work/files"
  echo 'nameserver 127.0.0.1' >"$work/resolv.conf"
  mount --bind "$work/resolv.conf" /etc/resolv.conf
  mount -t tmpfs none /run
  hostname localhost
  ip link set lo up
}

finish() {
  if [ $? != 0 ]; then tail -n 3 "$work"/log/*.log >&2 || true; fi
  stop "${clients[@]}" "${nodes[@]}" "${seed[@]}" "${control[@]}"
  stop "${servers[@]}"
  if [ -n "${LOGS:-}" ]; then mkdir -p "$LOGS" && cp -r "$work/log/." "$LOGS"; fi
  rm -rf "$work"
}

# stop PID... kills what has not ended after a second. A dfdaemon that is downloading does not end by itself.
stop() {
  [ $# != 0 ] || return 0
  kill "$@" || true
  for _ in $(seq 20); do
    kill -0 "$@" || break
    sleep 0.05
  done
  for pid; do
    if kill -0 "$pid"; then kill -9 "$pid" || true; fi
  done
  wait "$@" || true
} 2>/dev/null

# await COMMAND... repeats a command until it succeeds.
await() {
  for _ in $(seq 6000); do
    "$@" 2>/dev/null && return
    sleep 0.05
  done
  fail "timeout: $*"
}

is_open() { (: <>"/dev/tcp/$(address "$1")/$2"); } # HOST PORT
on() { (become "$@"); }                            # HOST COMMAND...
calc() { awk "BEGIN {printf \"%.2f\", $1}"; }      # EXPRESSION

# metric NAME URL... prints the sum of a metric.
metric() {
  local name=$1
  shift
  curl -sf "$@" | awk -v name="$name" '$1 ~ "^" name "({|$)" {s += $NF} END {printf "%.0f", s}'
}

# start_servers MOST_NODES starts what lives through all runs.
start_servers() {
  declare -gA digests
  origin=$(address origin):26000
  cat >"$work/registry.yml" <<YAML
version: 0.1
log: {level: error, accesslog: {disabled: true}}
storage: {filesystem: {rootdirectory: $work/registry}}
http: {addr: "$origin"}
YAML
  OTEL_TRACES_EXPORTER=none become origin "$REGISTRY" serve "$work/registry.yml" >"$work/log/registry.log" 2>&1 &
  servers+=($!) registry=$!
  await is_open origin 26000
  if uses dragonfly; then start_scheduler; fi
  issue_certificates "$1"
  make_model warm 5 1 # Dragonfly fetches a file of up to 4 MiB straight from the origin
}

# make_model NAME MIB FILES stores random files in the registry twice: as an image for Shoal, and as bare blobs for
# Dragonfly, which therefore has nothing to unpack.
make_model() {
  local i file upload
  mkdir "$work/files/$1"
  for i in $(seq -w "$3"); do
    file=$work/files/$1/shard-$i.bin
    head -c $((($2 << 20) / $3)) /dev/urandom >"$file"
    digests[$file]=sha256:$(openssl dgst -sha256 -r "$file" | cut -c1-64)
    upload=$(curl -sf -X POST -o /dev/null -w '%header{location}' "http://$origin/v2/bare/blobs/uploads/")
    curl -sf -T "$file" -H 'Content-Type: application/octet-stream' "$upload&digest=${digests[$file]}"
  done
  XDG_CACHE_HOME=$work/cache DOCKER_CONFIG=$work/docker \
    "$SHOAL" push "$work/files/$1" "$origin/$1:v1" --plain-http >>"$work/log/push.log" 2>&1
}

blob_url() { echo "http://$origin/v2/bare/blobs/${digests[$1]}"; } # FILE

end_run() {
  stop "${nodes[@]}" "${seed[@]}" "${control[@]}"
  nodes=() seed=() control=()
  rm -rf "$work/run"
}

choose_setups
isolate
