# shellcheck shell=bash
# Keeps the compiled third-party crates for later clones on this machine. They take a third of a build and rarely
# change. Cargo still rebuilds any whose version, features or flags differ. Source this file after setup.sh.

crate_archive() {
    local key
    key=$(cat Cargo.lock Cargo.toml rust-toolchain.toml .cargo/config.toml | sha256sum)

    echo "$TOOL_CACHE/crates/${key:0:16}.tar"
}

# Fills the build directory $1, which must not exist yet.
restore_crates() {
    local archive
    archive=$(crate_archive)

    if [[ ! -f $archive ]]; then
        echo "No third-party crates are cached for these dependencies, so this build takes longer."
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

    rm -rf "${archive%/*}"
    mkdir -p "${archive%/*}"

    # The workspace's own crates are always built from the clone.
    local own=(--exclude '*/connect[-_]*' --exclude '*/libconnect_*' --exclude '*/own[-_]worker-*')
    own+=(--exclude 'deps/it-*' --exclude 'deps/worker-*' --exclude 'deps/round_trip-*')

    tar --create --format posix --file "$archive.$$" --directory "$1" \
        --no-wildcards-match-slash --anchored "${own[@]}" .fingerprint build deps
    mv "$archive.$$" "$archive"
}
