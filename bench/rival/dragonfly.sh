# The set-ups of Dragonfly, with its Rust client. common.sh sources this file. The commands and settings are those for
# client 1.5.1 and scheduler 2.5. Dragonfly needs no manager and no database here.
#
#   DFDAEMON, DFGET     the paths of these programs, from the crate dragonfly-client
#   DFSCHEDULER         the path of the scheduler, from the Go module d7y.io/dragonfly/v2
#   DFVERSION           their versions, as the results should name them
#   PATIENCE            the seconds that one dfget may take
#   SCHEDULER_SETTINGS  see start_scheduler
#
# A set-up is the word dragonfly, followed by any of these settings:
#
#   protocol=tcp|quic   how pieces are sent
#   pieces=N            how many pieces of a file are fetched at once
#   parents=N           how many parents each node has
#   limit=RATE          the rate of uploads, by which parents are also weighted
#   length=SIZE         the length of a piece, which otherwise depends on the file's size
#   buffer=BYTES        the size of the buffers for reads and writes
#   level=LEVEL         of the log
#   sha256=yes          passes the file's digest to dfget, which checks it at the end

serial=0 # the number of the current run

need_dragonfly() {
  local advice='To measure without Dragonfly, set SYSTEMS=shoal or SYSTEMS="shoal before"'
  need_program DFDAEMON "Dragonfly's dfdaemon" "$advice"
  need_program DFGET "Dragonfly's dfget" "$advice"
  need_program DFSCHEDULER "Dragonfly's scheduler" "$advice"
}

# start_scheduler starts a scheduler for all runs, because it looks for seeds only every 30 seconds. A first seed waits for
# that while the models are made. Later seeds have its address.
#
# By default, the scheduler looks for a parent every 500 ms, and sends a node to the origin after four attempts. On shared
# CPUs, the seed can need longer to begin. So it looks more often here, and waits longer. An empty SCHEDULER_SETTINGS
# restores the defaults.
start_scheduler() {
  cat >"$work/scheduler.yaml" <<YAML
server: {listenIP: $(address control), advertiseIP: $(address control), port: 26010, advertisePort: 26010, logDir: $work/log, pluginDir: $work/plugins}
dynConfig: {refreshInterval: 1s}
job: {enable: false}
scheduler: {${SCHEDULER_SETTINGS-retryInterval: 200ms, retryBackToSourceLimit: 50, retryLimit: 51}}
YAML
  set_parents 3
  echo "scheduler: {addr: \"$(address control):26010\"}" >"$work/find-scheduler.yaml"
  become control "$DFSCHEDULER" --config "$work/scheduler.yaml" --dynconfig "$work/cluster.yaml" \
    >"$work/log/scheduler.log" 2>&1 &
  servers+=($!) scheduler=$!
  await is_open control 26010
  seed_known_at=$((SECONDS + 32))
  protocol=tcp pieces=8 limit=50GB buffer=524288 level=info start_dfdaemon seed
  seed=($!)
}

# await_first_seed waits until the scheduler, if there is one, knows the first seed. Then it stops that seed.
await_first_seed() {
  uses dragonfly || return 0
  while [ $SECONDS -lt $seed_known_at ]; do sleep 0.5; done
  end_run
}

set_parents() {
  echo "schedulerClusterConfig: {candidateParentLimit: $1, filterParentLimit: 15}" >"$work/cluster.new"
  mv "$work/cluster.new" "$work/cluster.yaml"
}

# start_dfdaemon HOST reads the settings from its caller's variables.
start_dfdaemon() {
  local dir=$work/run/$1 ip is_seed=false
  ip=$(address "$1")
  [ "$1" != seed ] || is_seed=true
  mkdir -p "$dir/out"
  cat >"$dir/config.yaml" <<YAML
host: {ip: $ip, hostname: host-$1-$serial}
seedPeer: {enable: $is_seed, type: super}
server: {pluginDir: $work/plugins, cacheDir: $dir/cache}
download: {protocol: $protocol, concurrentPieceCount: $pieces, server: {socketPath: $dir/socket}}
upload: {bandwidthLimit: "$limit", server: {ip: $ip}}
storage: {dir: $dir/store, writeBufferSize: $buffer, readBufferSize: $buffer, server: {ip: $ip, tcpPort: $((27000 + serial)), quicPort: $((27000 + serial))}}
proxy: {server: {ip: $ip}, registryMirror: {addr: "http://$origin"}}
health: {server: {ip: $ip}}
metrics: {server: {ip: $ip}}
stats: {server: {ip: $ip}}
YAML
  become "$1" "$DFDAEMON" --config "$dir/config.yaml" --dynconfig "$work/find-scheduler.yaml" \
    --log-level "$level" --log-dir "$work/log/$serial/$1" >"$work/log/dfdaemon-$1.log" 2>&1 &
}

# dfget NODE FILE NAME [FLAG...] gets a file of a model. The output is a hard link, so nothing is copied.
dfget() {
  on "$1" timeout --foreground "${PATIENCE:-240}" "$DFGET" "$(blob_url "$2")" \
    --endpoint "$work/run/$1/socket" --output "$work/run/$1/out/$3" --force-hard-link --no-progress "${@:4}"
}

# seed_serves succeeds if a small file comes through the seed. A node that finds no seed silently uses the origin.
seed_serves() {
  local name=probe-$serial-$RANDOM before
  before=$(seed_uploads)
  if dfget 1 "$work/files/warm/shard-1.bin" "$name" --tag "$name" >>"$work/log/warm.log" 2>&1 &&
    [ "$(seed_uploads)" -gt "$before" ]; then
    return 0
  fi
  sleep 1
  return 1
}

seed_uploads() { metric dragonfly_client_upload_traffic "http://$(address seed):4002/metrics"; }

# run_dragonfly MODEL [SETTING=VALUE...]. The values in its first line are dfdaemon's defaults. The limit of 50 GB/s never
# applies here.
run_dragonfly() {
  local protocol=tcp pieces=8 parents=3 limit=50GB buffer=524288 level=info length='' sha256=no
  local model=$1 n file pid flags uploads=seed_uploads tag=run-$((serial += 1))
  shift
  [ $# = 0 ] || local "$@"

  set_parents "$parents"
  start_dfdaemon seed
  seed=($!)
  for n in $(seq "$NODES"); do
    start_dfdaemon "$n"
    nodes+=($!)
  done
  for n in seed $(seq "$NODES"); do
    await test -S "$work/run/$n/socket"
    await is_open "$n" 4000
  done

  await seed_serves
  for n in $(seq "$NODES"); do
    dfget "$n" "$work/files/warm/shard-1.bin" warm --tag "$tag" >>"$work/log/warm.log" 2>&1 &
    clients+=($!)
  done
  for pid in "${clients[@]}"; do wait "$pid"; done
  clients=()

  begin "$scheduler"
  for n in $(seq "$NODES"); do
    for file in "$work/files/$model"/*; do
      flags=(--tag "$tag" ${length:+--piece-length "$length"})
      [ "$sha256" = no ] || flags+=(--digest "${digests[$file]}")
      (
        TIMEFORMAT='%3U %3S'
        time dfget "$n" "$file" "${file##*/}" "${flags[@]}" >>"$work/log/dfget-$n.log" 2>&1
      ) 2>>"$work/run/client-times" &
      clients+=($!)
    done
  done
  for pid in "${clients[@]}"; do wait "$pid" || fail "dfget failed"; done
  clients=()
  usable=$(since_begin) checked=-
  [ "$sha256" = no ] || checked=$usable
  measure "$scheduler" "$model" out
}
