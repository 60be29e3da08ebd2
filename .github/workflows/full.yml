name: Full tests

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        shell: bash
        run: |
          parts=$(.ci/full --list | jq --null-input --raw-input --compact-output '[inputs | split(" ")[0]] - ["build"]')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  test:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-latest
    # Each job builds first.
    timeout-minutes: 120
    container:
      image: debian:12
      # The tests kill processes, so the container needs an init process that reaps orphans. Some of them create
      # namespaces, and some listen on the IPv6 loopback address.
      options: --init --privileged --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - name: Install Git
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends git ca-certificates
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds the previous release.
          fetch-depth: 0
      - name: Restore CI tools, jars and third-party crates
        uses: actions/cache/restore@v4
        with:
          path: |
            ~/.cache/connect-node-ci
            ~/.m2/repository
          key: tools-${{ hashFiles('.ci/*', 'tests/*/pom.xml', 'Cargo.*', '.cargo/*', 'rust-toolchain.toml') }}
          restore-keys: tools-
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: .ci/full ${{ matrix.part }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: times-${{ matrix.part }}
          path: target/full/*.xml
          if-no-files-found: ignore
