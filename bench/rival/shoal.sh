# The set-ups of Shoal. common.sh sources this file.
#
#   shoal tls, shoal plaintext     the program $SHOAL, with mutual TLS or without TLS
#   before tls, before plaintext   the same for $SHOAL_BEFORE, which is the earlier release $BEFORE
#
# PEER_FLAGS has further flags for the peers of both.

run_shoal() { run_release "$SHOAL" "$@"; }
run_before() { run_release "$SHOAL_BEFORE" "$@"; }

# issue_certificates MOST_NODES
issue_certificates() {
  local role
  "$SHOAL" certs init "$work/ca" >"$work/log/certs.log" 2>&1
  for role in tracker mirror controller $(seq -f node/node-%g "$1"); do
    "$SHOAL" certs issue "$work/ca" "$work/certs/$role" "$role" >>"$work/log/certs.log" 2>&1
  done
}

# run_release PROGRAM MODEL tls|plaintext. The functions below it read its variables.
run_release() {
  local shoal=$1 model=$2 mode=${3:-} uploads=mirror_uploads scheme tracker mirror
  case $mode in
  tls) scheme=https ;;
  plaintext) scheme=http ;;
  *) fail "a set-up of Shoal needs the setting tls or plaintext, not '$mode'" ;;
  esac
  tracker=$(address control):26001
  mirror=$(address seed):26002
  start_region
  await_model warm
  sleep 5.5 # a new tracker delays leases for five seconds after its first swarm
  echo "models: [{name: $model, reference: \"$origin/$model:v1\", allNodes: true}]" >"$work/models.yaml"
  begin "${control[0]}"
  "$shoal" desired "$work/models.yaml" --tracker "$scheme://$tracker" "$(identity controller)" >"$work/log/desired.log" 2>&1
  await_model "$model"
  usable=$(since_begin)
  await no_check_runs
  checked=$(since_begin)
  measure "${control[0]}" "$model" "models/by-name/$model"
}

start_region() {
  local n
  become control "$shoal" tracker --listen "$tracker" "$(identity tracker)" >"$work/log/tracker.log" 2>&1 &
  control=($!)
  become seed "$shoal" mirror --listen "$mirror" --admin "$(address seed):26005" "$(identity mirror)" \
    --dir "$work/run/seed" --keep-free 1MiB --upstream "$origin=http://$origin" >"$work/log/mirror.log" 2>&1 &
  seed=($!)
  await is_open control 26001
  await is_open seed 26002
  for n in $(seq "$NODES"); do
    become "$n" "$shoal" peer --name "node-$n" --listen "$(address "$n"):26003" --admin "$(address "$n"):26005" \
      "$(identity "node/node-$n")" --dir "$work/run/$n" --keep-free 1MiB \
      --tracker "$scheme://$tracker" --mirror "$scheme://$mirror" --model "warm=$origin/warm:v1" --no-yield \
      ${PEER_FLAGS:-} >"$work/log/peer-$n.log" 2>&1 &
    nodes+=($!)
  done
}

# identity ROLE prints the flag for a program's certificate.
identity() {
  if [ "$mode" = tls ]; then echo "--certs=$work/certs/$1"; else echo --plaintext; fi
}

await_model() {
  local n
  for n in $(seq "$NODES"); do await test -e "$work/run/$n/models/by-name/$1"; done
}

# no_check_runs succeeds if no node is computing the sha256 of a whole layer.
no_check_runs() {
  local n urls=()
  for n in $(seq "$NODES"); do urls+=("http://$(address "$n"):26005/metrics"); done
  if [ "$(metric shoal_peer_unchecked_layers "${urls[@]}")" != 0 ]; then
    sleep 0.1
    return 1
  fi
}

mirror_uploads() { metric shoal_mirror_sent_bytes_total "http://$(address seed):26005/metrics"; }
