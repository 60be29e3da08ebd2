name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: debian:12
      # The tests kill processes, so the container needs an init process that reaps orphans.
      options: --init
    steps:
      - name: Install Git
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends git ca-certificates
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
      - name: Cache CI tools, jars and third-party crates
        uses: actions/cache@v4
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
      - run: .ci/run
