#!/bin/bash
# Writes the fixtures with release 0.0.1. history.* are copies of its golden files.
# Usage: record.sh CHECKOUT BINARY FREE_PORT [NUMBER_OF_RANDOM_LOGS]
set -euo pipefail
out=$(cd "$(dirname "$0")" && pwd) checkout=$1 kq=$2 work=$(mktemp -d)
export KEYQUORUM_ADDR=127.0.0.1:$3
trap 'jobs -p | xargs -r kill; rm -rf "$work"' EXIT
cd "$work"

serve() {
  "$kq" serve --insecure --name n1 --data-dir data --keyring keyring --keyring-interval 1s --listen "$KEYQUORUM_ADDR" \
    --raft-listen 127.0.0.1:0 --gossip-listen 127.0.0.1:0 --log-level error "$@" &
  "$kq" cluster init --wait 60s --issuer fixture --default-ttl 10h
}
stop() { kill -KILL $! && wait $! || true; }

"$kq" keyring init keyring
serve
"$kq" issue ada >>valid
"$kq" rotate ada
"$kq" issue ada >>valid
for user in bob cy dan eve; do "$kq" issue $user >>revoked; done
"$kq" revoke bob
"$kq" delete cy
"$kq" api-token create --role issuer --name shop >shop.token
"$kq" api-token create --role verifier --name stolen >stolen.token
stop
cp -a data log-only
cp -a keyring first-keyring

serve --snapshot-threshold 1 --snapshot-interval 1s --trailing-logs 1
until compgen -G 'data/snapshots/*[0-9]'; do sleep 1; done
stop

serve # all of this is in the log after the snapshot
"$kq" issue bob >>valid
"$kq" revoke dan
"$kq" delete eve
"$kq" api-token revoke "$(cut -d_ -f2 stolen.token)"
"$kq" issue fay --ttl 1h >third-key
for _ in 1 2; do "$kq" rotate fay && "$kq" issue fay >>valid; done
"$kq" keyring rotate keyring --wait
"$kq" cluster settings set --max-ttl 48h
stop
python3 -m zipfile -c "$out/node.zip" ./*

echo "{\"Replace\": {\"$checkout/fsm/record_test.go\": \"$out/record_test.go\"}}" >overlay.json
OUT=$out go -C "$checkout" test -vet=off -overlay "$work/overlay.json" ./fsm -run 'TestRecord$' \
  -rapid.seed 1 -rapid.checks "${4:-3}" -rapid.nofailfile
