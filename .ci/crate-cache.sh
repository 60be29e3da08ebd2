# shellcheck shell=bash
# Keeps the compiled third-party crates for later clones on this machine. They take a third of a build and rarely
# change. Cargo still rebuilds any whose version, features or flags differ. Source this file after setup.sh.

readonly CRATE_CACHE=$TOOL_CACHE/crates
# An archive also contains the outdated crates of the one before it. One set of crates takes about a gigabyte.
readonly CRATE_ARCHIVE_MAX_BYTES=$((2 * 1024 * 1024 * 1024))

crate_archive() {
    local key
    key=$(cat Cargo.lock Cargo.toml rust-toolchain.toml .cargo/config.toml .ci/test-build.sh | sha256sum)

    echo "$CRATE_CACHE/${key:0:16}.tar"
}

# Fills the build directory $1, which must not exist yet. An archive with another key is used too, because most changes
# of the key leave nearly all third-party crates as they are.
restore_crates() {
    local archives=("$CRATE_CACHE"/*.tar)
    local archive=${archives[0]}

    if [[ ! -f $archive ]]; then
        echo "No third-party crates are cached, so this build takes longer."
        return
    fi

    if [[ $archive != "$(crate_archive)" ]] && (($(stat --format %s "$archive") > CRATE_ARCHIVE_MAX_BYTES)); then
        echo "Too many of the cached third-party crates are outdated, so this build replaces them all."
        return
    fi

    echo "Using the third-party crates in $archive"
    mkdir -p "$1"
    tar --extract --file "$archive" --directory "$1"
}

# Saves the third-party crates in the build directory $1, in place of those for other dependencies.
save_crates() {
    local archive
    archive=$(crate_archive)

    if [[ -f $archive ]]; then
        return
    fi

    rm -rf "$CRATE_CACHE"
    mkdir -p "$CRATE_CACHE"

    # The workspace's own crates are always built from the clone.
    tar --create --format posix --file "$archive.$$" --directory "$1" \
        --anchored --exclude 'build/connect-*' --exclude build/own-worker build
    mv "$archive.$$" "$archive"
}
