# shellcheck shell=bash
# Read by the scripts of both rigs.
set -euo pipefail
rig=$(dirname "$(readlink -f "$0")")
export MAINSTAY_RIGS_DIR=${MAINSTAY_RIGS_DIR:-${TMPDIR:-/tmp}/mainstay-rigs-$UID} PATH=$PATH:/usr/sbin:/sbin
base=$MAINSTAY_RIGS_DIR/base
state=$MAINSTAY_RIGS_DIR/$(basename "$rig")-state

fail() { echo "$*" >&2; exit 1; }
unavailable() { echo "$*" >&2; exit 77; }

# wait_for SECONDS COMMAND...
wait_for() {
  local end=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || fail "timed out: $*; see $state/log"
    sleep 1
  done
}

# Installs the tools and the base system, a Debian 12 from the mirror that apt uses, and leaves an empty state directory.
prepare() {
  [ "$(id -u)" = 0 ] || unavailable "the rig needs root"
  ! first_pid >/dev/null || fail "the rig is already running"
  (cd "$rig/../../.." && cluster-tests/runner/install rigs)
  mkdir -p "$MAINSTAY_RIGS_DIR"
  [ -O "$MAINSTAY_RIGS_DIR" ] || fail "$MAINSTAY_RIGS_DIR belongs to another user: set MAINSTAY_RIGS_DIR"
  if [ ! -e "$base.done" ]; then
    rm -rf --one-file-system "$base"
    # shellcheck disable=SC2016
    debootstrap --variant=minbase --include=systemd,systemd-sysv,procps,ca-certificates,haproxy,mosquitto-clients \
      bookworm "$base" "$(apt-get indextargets --format '$(REPO_URI)' | grep -v security | sed -n 1p)" >"$base.log"
    rm -f "$base"/etc/systemd/system/*.wants/{haproxy.service,apt-*} "$base"/var/cache/apt/archives/*.deb
    echo "127.0.0.1 localhost" >"$base/etc/hosts"
    touch "$base.done"
  fi
  stop
  mkdir "$state"
}

# The first process of the rig. Its start time is compared, since the PID may belong to another process by now.
first_pid() {
  local pid started
  read -r pid started 2>/dev/null <"$state/pid" && [ "$(cut -d' ' -f22 "/proc/$pid/stat" 2>/dev/null)" = "$started" ] && echo "$pid"
}

# start COMMAND...: runs it in namespaces and cgroups of its own.
start() {
  local pid
  pid=$("$rig/../../runner/isolate" "$state" "$state/log" bash -ec 'ip link set lo up; exec "$@"' - "$@")
  echo "$pid $(cut -d' ' -f22 "/proc/$pid/stat")" >"$state/pid"
}

stop() {
  local pid cgroup
  if pid=$(first_pid); then
    # The kernel then kills all other processes of the PID namespace; mounts and network go with them.
    kill -KILL "$pid"
    wait_for 60 test ! -e "/proc/$pid"
  fi
  if [ -e "$state/cgroups" ]; then
    while read -r cgroup; do
      [ ! -d "$cgroup" ] || wait_for 30 find "$cgroup" -depth -type d -delete
    done <"$state/cgroups"
  fi
  rm -rf --one-file-system "$state"
}
