# Measures one run, and records its figures. common.sh sources this file.

ticks_per_second=$(getconf CLK_TCK)

# ticks PID... prints the CPU time of processes.
ticks() {
  for pid; do cat "/proc/$pid/stat"; done | awk '{t += $14 + $15} END {print t}'
}

# peak_mib PID... prints the highest resident memory that one of the processes has had.
peak_mib() {
  for pid; do cat "/proc/$pid/status"; done | awk '/^VmHWM/ && $2 > m {m = $2} END {printf "%d", m / 1024}'
}

disk_kib() { du -sk "$work/run/1" | cut -f1; } # du counts hard links once

# touch_memory MIB fills memory and frees it. A virtual machine can be slow to write to memory that it has not used lately.
touch_memory() {
  fallocate -l "$1M" "/dev/shm/shoal-touch.$$" || true
  rm -f "/dev/shm/shoal-touch.$$"
}

# begin CONTROL_PID starts the clock, and notes the values from which measure counts.
begin() {
  touch_memory $((MIB * (NODES + 1) * 9 / 8))
  : >"$work/run/client-times"
  read -r origin_sent_before seed_sent_before < <(sent)
  disk_before=$(disk_kib)
  node_ticks_before=$(ticks "${nodes[@]}")
  seed_ticks_before=$(ticks "${seed[@]}")
  control_ticks_before=$(ticks "$1")
  began=$EPOCHREALTIME
}

since_begin() { calc "$EPOCHREALTIME - $began"; }

# ticks_until_idle prints the CPU time of all nodes, up to the first second in which they were idle.
ticks_until_idle() {
  local earlier now
  earlier=$(ticks "${nodes[@]}")
  while true; do
    sleep 1
    now=$(ticks "${nodes[@]}")
    [ $((now - earlier)) -gt $((2 * NODES)) ] || break
    earlier=$now
  done
  echo "$earlier"
}

cpu_per_gib() { calc "($1) / $ticks_per_second * 1024 / $MIB"; } # TICKS
copies() { calc "($1) / 1048576 / $MIB"; }                       # BYTES

# measure CONTROL_PID MODEL FOLDER fills the array figures, compares each node's files with the originals, and ends the
# run. The caller has set usable, and checked, which is - without a check of whole files. Both are seconds.
measure() {
  local node_ticks client_seconds origin_sent seed_sent n file
  node_ticks=$(ticks_until_idle)
  client_seconds=$(awk '{t += $1 + $2} END {print t + 0}' "$work/run/client-times")
  read -r origin_sent seed_sent < <(sent)
  declare -gA figures=(
    [usable_s]=$usable
    [node_cpu]=$(cpu_per_gib "($node_ticks - $node_ticks_before + $ticks_per_second * $client_seconds) / $NODES")
    [seed_cpu]=$(cpu_per_gib "$(ticks "${seed[@]}") - $seed_ticks_before")
    [control_cpu]=$(cpu_per_gib "$(ticks "$1") - $control_ticks_before")
    [node_mib]=$(peak_mib "${nodes[@]}")
    [seed_mib]=$(peak_mib "${seed[@]}")
    [control_mib]=$(peak_mib "$1")
    [origin_copies]=$(copies "$origin_sent - $origin_sent_before")
    [seed_copies]=$(copies "$seed_sent - $seed_sent_before")
    [disk_copies]=$(copies "($(disk_kib) - $disk_before) * 1024")
  )
  [ "$checked" = - ] || figures[checked_s]=$checked
  for n in $(seq "$NODES"); do
    for file in "$work/files/$2"/*; do cmp "$file" "$work/run/$n/$3/${file##*/}"; done
  done
  end_run
}

# note_run CASE RUN SETUP prints the main figures of the last run, and keeps all of them for record_case.
note_run() {
  local version name
  case $3 in
  shoal*) version=${REVISION:-unknown} ;;
  before*) version=${BEFORE:-unknown} ;;
  dragonfly*) version=${DFVERSION:-unknown} ;;
  esac
  echo "$1, run $2, $3: usable after ${figures[usable_s]} s, node ${figures[node_cpu]} CPU s/GiB," \
    "seed ${figures[seed_copies]} copies" >&2
  for name in "${!figures[@]}"; do
    printf '{"figure": "%s", "program": "%s", "runs": [%s], "size": %d, "commit": "%s"}\n' \
      "$1.$name" "$3" "${figures[$name]}" $((MIB << 20)) "$version"
  done >>"$work/runs.jsonl"
}

# record_case prints the medians of all runs since its last call, and saves them in $RIVAL_OUT.
record_case() {
  "$RECORD" "$work/runs.jsonl" ${RIVAL_OUT:+"$RIVAL_OUT"}
  rm "$work/runs.jsonl"
}
