# See node/docs/develop/releases.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  # First, so that a wrong tag fails at once.
  notes:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .github/release-notes "$GITHUB_REF_NAME" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" >notes.md
      - uses: actions/upload-artifact@v6
        with:
          name: notes
          path: notes.md

  test:
    needs: notes
    uses: ./.github/workflows/test.yml
    with:
      names: gate

  platforms:
    needs: notes
    uses: ./.github/workflows/platforms.yml

  linux:
    needs: notes
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # For cargo-deny and Syft.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: deploy/package deb archive image sbom
      - run: cluster-tests/runner/try-dev target/release/mainstay
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ matrix.runner }}
          path: target/packages

  macos:
    needs: platforms
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: actions/download-artifact@v7
        with:
          name: binary-macos
          path: target/macos
      - run: deploy/package macos sbom --binary target/macos/mainstay
      - uses: actions/upload-artifact@v6
        with:
          name: packages-macos
          path: target/packages

  publish:
    needs: [test, linux, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/packages
      - uses: actions/download-artifact@v7
        with:
          name: notes
      - name: Name the release
        run: |
          {
            echo "VERSION=${GITHUB_REF_NAME#v}"
            echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/mainstay"
            echo "CHARTS=oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
          } >>"$GITHUB_ENV"
      # GitHub renames a release asset with a tilde, which would then not match its checksum line.
      - run: for file in target/packages/*~*; do if [ -e "$file" ]; then mv "$file" "${file//\~/-}"; fi; done
      - run: deploy/package chart checksums --image "$IMAGE"
      # Before anything is published, since attestations are not available to every private repository.
      - name: Attest the files
        uses: actions/attest@v4
        with:
          subject-path: target/packages/*
      - name: Publish the image and the chart
        id: image
        working-directory: target/packages
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for arch in amd64 arm64; do
            skopeo copy "oci-archive:mainstay-$VERSION-image-$arch.tar" "docker://$IMAGE:$VERSION-$arch"
          done
          docker buildx imagetools create --tag "$IMAGE:$VERSION" "$IMAGE:$VERSION-amd64" "$IMAGE:$VERSION-arm64"
          digest=$(skopeo inspect --raw "docker://$IMAGE:$VERSION" | sha256sum)
          echo "digest=sha256:${digest%% *}" >>"$GITHUB_OUTPUT"
          helm push "mainstay-$VERSION.tgz" "$CHARTS"
      - name: Attest the image
        uses: actions/attest@v4
        with:
          subject-name: ${{ env.IMAGE }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
          # Only an organization can have these records.
          create-storage-record: false
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
          IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$IS_PRERELEASE" --notes-file notes.md target/packages/*
