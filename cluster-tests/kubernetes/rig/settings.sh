# shellcheck shell=bash
# Read by the scripts of the rig and by ../run.
set -euo pipefail
rig=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
export TARGET=${TARGET:-$(realpath -m "${CARGO_TARGET_DIR:-$rig/../../../target}")}
export MAINSTAY_KUBE_DIR=${MAINSTAY_KUBE_DIR:-${TMPDIR:-/tmp}/mainstay-kubernetes-$UID}
state=$MAINSTAY_KUBE_DIR/state

KUBERNETES=1.34.3
server_tools=$TARGET/kubernetes/server-$KUBERNETES
export KUBECTL_DIR=$TARGET/kubernetes/kubectl-$KUBERNETES/bin
export HELM3_DIR=$TARGET/kubernetes/helm-3.19.0/bin HELM4_DIR=$TARGET/kubernetes/helm-4.2.0/bin
export KUBECONFIG=$state/kubeconfig KUBECACHEDIR=$state/cache PATH=$server_tools/bin:$KUBECTL_DIR:$HELM4_DIR:$PATH:/usr/sbin:/sbin

fail() { echo "$*" >&2; exit 1; }
unavailable() { echo "$*" >&2; exit 77; }

# conda PREFIX PACKAGE...
conda() {
  [ ! -e "$1/installed" ] || return 0
  command -v micromamba >/dev/null || unavailable "micromamba is not installed"
  micromamba create --quiet --yes --prefix "$1" --channel conda-forge "${@:2}" || unavailable "${*:2} could not be installed"
  touch "$1/installed"
}

install_clients() {
  local helm
  conda "${KUBECTL_DIR%/bin}" "kubernetes-client=$KUBERNETES"
  for helm in "${HELM3_DIR%/bin}" "${HELM4_DIR%/bin}"; do conda "$helm" "kubernetes-helm=${helm##*-}"; done
}

install_server() { conda "$server_tools" "kubernetes-server=$KUBERNETES" etcd=3.4.16; }

# The first process of the rig. Its command line is compared, since the PID may belong to another process by now.
first_pid() {
  local pid
  pid=$(cat "$state/pid" 2>/dev/null) && grep -qsaF "$state" "/proc/$pid/cmdline" && echo "$pid"
}

# wait_for SECONDS COMMAND...
wait_for() {
  local end=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || fail "timed out: $*; the logs are in $state/log"
    sleep 1
  done
}
