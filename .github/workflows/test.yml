name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      names:
        description: The arguments of cluster-tests/run
        type: string
        required: true
      long:
        description: Run the long form
        type: boolean
        default: false

permissions:
  contents: read

defaults:
  run:
    # In a container, the default is sh.
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.long && 360 || 240 }}
    container:
      image: rust:1.100-bookworm
      # The tests create network and mount namespaces, and cgroups beside their own.
      options: --privileged --init --cgroupns=host
      volumes:
        # The container's own file system is an overlay, on which Podman and containerd cannot mount theirs.
        - tmp:/tmp
        - /lib/modules:/lib/modules:ro
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    steps:
      # A runner guarantees only 14 GB.
      - name: Free disk space
        run: find /unused -mindepth 2 -delete && df -h . /tmp
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install the toolchains
        run: |
          git config --global --add safe.directory "$PWD"
          rustup component add clippy rustfmt
          apt-get update
          apt-get install --yes --no-install-recommends systemd iproute2
          micromamba create --yes --prefix /opt/tools --channel conda-forge "python=$(cat .python-version)" openjdk=25 maven nodejs=26
          ln -s /opt/tools/bin/{python3,"python$(cat .python-version)",java,javac,keytool,mvn,node,npm} /usr/local/bin
      # Its key has the compiler's version and the hash of Cargo.lock. It leaves out the workspace's own crates.
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
      # Apart from the dependencies, because that action removes whatever else the target directory holds.
      - uses: actions/cache@v5
        with:
          path: target/released/mainstay-*
          # A cache is never updated, and the short form builds only the last release.
          key: released-${{ inputs.long && 'all' || 'last' }}-${{ hashFiles('cluster-tests/released/program') }}
      - uses: actions/setup-go@v6
        if: inputs.long
        with:
          go-version-file: cluster-tests/api/go/v2/go.mod
          cache: false
      # Kubernetes needs it, and Docker no longer loads it.
      - name: Load br_netfilter
        if: inputs.long
        run: apt-get install --yes --no-install-recommends kmod && modprobe br_netfilter
      - run: .ci/run ${{ inputs.names }}
        env:
          MAINSTAY_LONG: ${{ inputs.long && '1' || '0' }}
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: test-logs-${{ inputs.names || 'all' }}
          path: target/test-logs
