# Tests every change, and runs the remaining stages of `cargo xtask test --all` every week. For a tag, it also builds the
# packages and the image as artifacts of the run. It publishes nothing.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The stages of .ci/run. A test of xtask checks this list, and the weekly one.
  test:
    strategy:
      fail-fast: false
      matrix:
        stages:
          - fmt,clippy,doc,deny,deploy,web,python
          - build,tidy,unit,corpus,integration,doc-tests,storage
          - risks
          - contract,cluster
          - upgrade
          - clients,browser
          - simulator
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The tests install Debian's packages, and mount file systems.
    container:
      image: rust:1.100.1-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          # The stage `upgrade` builds an earlier release.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
          workspaces: ${{ matrix.stages == 'simulator' && 'testing/simulator -> ../../target/simulator' || '.' }}
      # For RabbitMQ 4, if Debian unstable cannot be installed.
      - uses: mamba-org/setup-micromamba@v3
      - run: >-
          cargo xtask test --install --only ${{ matrix.stages }}
          ${{ startsWith(matrix.stages, 'risks') && '--broker 4' || '' }}
      # The cache would keep the tools' directories without their files.
      - run: rm -rf target/tools

  # Not a stage, because it fetches RustSec's database. No job waits for it: a new advisory fails it without any change.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          environment-name: deny
          create-args: cargo-deny=0.19.0
      - run: rustup toolchain install
      - run: micromamba run --name deny cargo deny --workspace check advisories

  weekly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        stages:
          - stress,races,simulator-long
          - schemathesis,clients-hosts,browser-rest
          - clients-runtimes
          - cluster-all
          - generators,litellm,plain-import,instructions
          - torture
          - cluster-long
          - kubernetes
          - semver
          - fuzz
          - packages
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1.100.1-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          # Some stages need an earlier release, or install the Python client from this clone.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
      - run: cargo xtask test --install --only ${{ matrix.stages }}

  packages:
    if: github.ref_type == 'tag'
    needs: test
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    # The program needs the C library that it was built with, so an old system builds it: glibc 2.35. The test of the
    # .deb mounts file systems.
    container:
      image: ${{ startsWith(matrix.runner, 'ubuntu') && 'ubuntu:22.04' || '' }}
      options: --init --privileged
    timeout-minutes: 90
    steps:
      - name: Install what the container lacks
        if: runner.os == 'Linux'
        run: |
          apt-get update
          DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
            build-essential ca-certificates curl git python3 python3-venv
          curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y --default-toolchain none
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
          git config --global --add safe.directory '*'
      - uses: actions/checkout@v5
        with:
          # The test of the packages installs the Python client from this clone.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        if: runner.os == 'macOS'
        with:
          python-version: "3.12"
      - name: Check that the tag is the version
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup toolchain install
      - run: cargo xtask dist --install
      - if: runner.os == 'Linux'
        run: sh packaging/test.sh target/packages
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ runner.os }}-${{ runner.arch }}
          path: target/packages
          if-no-files-found: error

  # Docker on macOS runs these images too.
  image:
    if: github.ref_type == 'tag'
    needs: test
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Build and save the image
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build --tag "headcount:$version" .
          test "$(docker run --rm "headcount:$version" --version)" = "headcount $version"
          for file in LICENSE-APACHE LICENSE-MIT THIRD-PARTY-NOTICES.txt; do
            docker run --rm --entrypoint cat "headcount:$version" "/usr/share/doc/headcount/$file" | cmp - "$file"
          done
          docker save --output headcount-image.tar "headcount:$version"
          sha256sum headcount-image.tar >SHA256SUMS
      - uses: actions/upload-artifact@v6
        with:
          name: image-${{ runner.arch }}
          path: |
            headcount-image.tar
            SHA256SUMS
          if-no-files-found: error
