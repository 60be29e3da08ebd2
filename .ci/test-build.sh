# shellcheck shell=bash
# The test build. .ci/run and bin/test both use it, so they share their third-party crates. Source this file after
# setup.sh.

# shellcheck source=.ci/crate-cache.sh
source .ci/crate-cache.sh

readonly BUILD_DIRECTORY=${CARGO_TARGET_DIR:-target}/debug

# Cargo derives the features of third-party crates from this selection. Any other one compiles some of them again.
readonly SELECTION=(--workspace --features "failpoints,kerberos")

# Huge pages save the compilers most of their page faults. rustc uses jemalloc, and the C tools use glibc.
# These are not exported, because tests measure the memory of the processes that they start.
readonly HUGE_PAGES=("MALLOC_CONF=thp:always,metadata_thp:always" "GLIBC_TUNABLES=glibc.malloc.hugetlb=1")

# Optimizing librdkafka and zstd takes longer than it saves in the tests. librdkafka always optimizes LZ4, which is
# quick without forced inlining.
export CFLAGS="-O0 -g0 -w -DLZ4_FORCE_INLINE=static" CXXFLAGS="-O0 -g0 -w"

# Panics report their location without debug info.
export CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-0}

install_test_build_prerequisites() {
    select_test_languages
    install_build_prerequisites
    install_packages libsasl2-dev
    install_cargo_tool cargo-nextest "$NEXTEST_VERSION"
}

# Builds test binaries, and describes them in the directory $1. The other arguments are for Cargo.
build_tests() {
    local metadata=$1
    local is_first_build=false

    if [[ ! -d $BUILD_DIRECTORY ]]; then
        is_first_build=true
        restore_crates "$BUILD_DIRECTORY"
    fi

    env "${HUGE_PAGES[@]}" cargo-nextest nextest list "${SELECTION[@]}" "${@:2}" \
        --list-type binaries-only --message-format json >"$metadata/binaries.json"
    cargo metadata --no-deps --format-version 1 >"$metadata/metadata.json"

    if $is_first_build; then
        save_crates "$BUILD_DIRECTORY"
    fi
}

# Prints the major version of the PostgreSQL server that the tests start.
postgres_version() {
    local installed=(/usr/lib/postgresql/*/bin)

    "${CONNECT_NODE_TEST_POSTGRES:-${installed[-1]}}/postgres" --version | grep -oE '[0-9]+' | sed -n 1p
}

# Runs the binaries that the directory $1 describes. This does not invoke Cargo, so another build can hold its lock.
run_built_tests() {
    local options=("${@:2}")
    [[ " $* " == *" -- "* ]] || options+=(--)

    local version
    for ((version = $(postgres_version) + 1; version <= NEWEST_POSTGRES; version++)); do
        options+=(--skip "_from_postgres_$version")
    done

    cargo-nextest nextest run --cargo-metadata "$1/metadata.json" --binaries-metadata "$1/binaries.json" "${options[@]}"
}
