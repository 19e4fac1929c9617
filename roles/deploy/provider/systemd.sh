#!/bin/sh
# A rolling provider for hosts on which systemd runs the daemon. docs/reference/upgrades.md describes the setup.
#
# The unit starts $dir/current, a link into $dir/images, where each image is named by its SHA-256.
# The daemon runs this script with one verb; the script then sends itself to the node's host.
set -eu

dir=${PROVIDER_DIR:-/opt/forgeyard}
unit=${PROVIDER_UNIT:-forgeyard.service}
ssh=${PROVIDER_SSH:-ssh -o BatchMode=yes -o ConnectTimeout=10 -l root}

quote() { printf "'%s' " "$(printf %s "$1" | sed "s/'/'\\\\''/g")"; }
fail() { echo "$*" >&2; exit 1; }

if [ "$1" != on-host ]; then
  command="sh -c "
  for word in "$(cat "$0")" provider on-host "$1" "$dir" "$unit" "$ROLLING_GENERATION" "$ROLLING_EPOCH" "$ROLLING_IMAGE"; do
    command=$command$(quote "$word")
  done
  exec $ssh "$ROLLING_HOST" "$command" <"${ROLLING_FILE:-/dev/null}"
fi

verb=$2 dir=$3 unit=$4 generation=$5 epoch=$6 image=$7
property() { systemctl show --property "$1" --value "$unit"; }
digest() { sha256sum <"$1" | cut -d ' ' -f 1; }

# running prints the image of the unit's process, and nothing when it has none.
running() {
  exe=/proc/$(property MainPID)/exe
  case $(readlink "$exe" || true) in
  '') ;;
  "$dir"/images/*) basename "$(readlink "$exe")" ;;
  *) digest "$exe" ;;
  esac
}

# fence refuses a coordinator that has been replaced. The lock is held until the script exits.
fence() {
  mkdir -p "$dir/images"
  exec 9>"$dir/lock"
  flock 9
  seen_generation=0 seen_epoch=0
  [ ! -f "$dir/epoch" ] || read -r seen_generation seen_epoch <"$dir/epoch"
  if [ "$generation" -lt "$seen_generation" ] || { [ "$generation" -eq "$seen_generation" ] && [ "$epoch" -lt "$seen_epoch" ]; }; then
    fail "epoch $epoch is stale: this host has seen epoch $seen_epoch"
  fi
  echo "$generation $epoch" >"$dir/epoch.new"
  sync "$dir/epoch.new"
  mv "$dir/epoch.new" "$dir/epoch"
}

# keep stores standard input as the image $1.
keep() {
  [ ! -f "$dir/images/$1" ] || return 0
  cat >"$dir/incoming"
  [ "$(digest "$dir/incoming")" = "$1" ] || fail "the image was damaged on its way"
  chmod 755 "$dir/incoming"
  sync "$dir/incoming"
  mv "$dir/incoming" "$dir/images/$1"
}

case $verb in
stage)
  fence
  previous=$(running)
  [ -n "$previous" ] || fail "$unit does not run"
  keep "$previous" <"/proc/$(property MainPID)/exe"
  keep "$image"
  ;;
replace)
  fence
  [ -f "$dir/images/$image" ] || fail "image $image was not staged"
  ln -sfn "$dir/images/$image" "$dir/current.new"
  mv -T "$dir/current.new" "$dir/current"
  if [ "$(running)" != "$image" ]; then
    systemctl reset-failed "$unit" # a crashing image may have used up the unit's start limit
    systemctl restart "$unit" 9>&-
  fi
  ;;
observe)
  case $(property SubState) in
  running) now=$(running) && [ -n "$now" ] && echo "running $now" || echo changing ;;
  dead | failed | auto-restart*) echo "stopped with status $(property ExecMainStatus); see: journalctl -u $unit" ;;
  *) echo changing ;;
  esac
  ;;
*) fail "unknown verb $verb" ;;
esac
