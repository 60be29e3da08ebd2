# shellcheck shell=bash
# Functions that install what the CI scripts and bin/quickstart need. Source this file from the repository root.

export NEXTEST_VERSION=0.9.132 CARGO_DENY_VERSION=0.19.0
JDK_VERSION=25 NODEJS_VERSION=26
export MDBOOK_VERSION=0.5.2 LYCHEE_VERSION=0.23.0
# The oldest and the newest version that connect-node supports.
export OLDEST_POSTGRES=10 NEWEST_POSTGRES=18
export TESTED_MYSQL=8.4
NEWEST_MYSQL=9.6
# Tools are installed here once and shared by all clones.
export TOOL_CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/connect-node-ci

# Installs those Debian packages that are missing.
install_packages() {
    local missing=() sudo=() package
    for package in "$@"; do
        if [[ $(dpkg-query -W -f '${Status}' "$package" 2>/dev/null) != "install ok installed" ]]; then
            missing+=("$package")
        fi
    done
    if ((${#missing[@]} == 0)); then
        return
    fi
    if ((EUID != 0)); then
        if ! command -v sudo >/dev/null; then
            echo "Packages are missing. As root, run: apt-get install --no-install-recommends ${missing[*]}" >&2
            exit 1
        fi
        sudo=(sudo)
    fi
    "${sudo[@]}" apt-get update -qq
    # RUNLEVEL=1 asks the database packages not to start a server. The tests start their own.
    "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 \
        apt-get install -y -qq --no-install-recommends "${missing[@]}" </dev/null
}

# Installs what a build needs, and makes a build without the web UI an error.
install_build_prerequisites() {
    # For the C parts of rdkafka, and for downloads.
    install_packages gcc g++ libc6-dev make pkg-config libssl-dev ca-certificates curl
    # For the web UI. Debian's old version cannot run its tests, but bundles it, as in the build of the image.
    command -v npm >/dev/null || install_packages nodejs npm
    export CONNECT_NODE_UI_REQUIRED=true

    command -v cargo >/dev/null || PATH=${CARGO_HOME:-$HOME/.cargo}/bin:$PATH
    if ! command -v cargo >/dev/null; then
        curl --proto "=https" -sSf https://sh.rustup.rs | sh -s -- -y --no-modify-path --default-toolchain none
    fi
    # Installs the toolchain from rust-toolchain.toml where rustup does not do so by itself.
    cargo --version || rustup toolchain install
}

# Installs what the tests and the script linters need.
install_test_prerequisites() {
    local packages=(git iproute2 jq logrotate mariadb-server procps prometheus python3-venv sqlite3)
    packages+=(krb5-admin-server krb5-kdc krb5-user libsasl2-modules-gssapi-mit slapd)
    # Any installed version of these will do.
    command -v chromium >/dev/null || packages+=(chromium fonts-liberation)
    command -v mvn >/dev/null || packages+=(maven)
    command -v shellcheck >/dev/null || packages+=(shellcheck)
    compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || packages+=(postgresql)
    install_packages "${packages[@]}"

    fetch_jars tests/kafka/pom.xml kafka
    bash tests/object-stores/fetch pyiceberg >/dev/null
}

# Puts programs from conda-forge on the PATH. The first argument names their directory in the cache.
install_conda_packages() {
    local prefix=$TOOL_CACHE/$1
    PATH=$prefix/bin:$PATH
    if [[ -e $prefix/installed ]]; then
        return
    fi
    if ! command -v micromamba >/dev/null; then
        echo "Install micromamba, which is needed to get ${*:2} from conda-forge." >&2
        exit 1
    fi
    micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "${@:2}"
    touch "$prefix/installed"
}

# Makes the tests use this major version of PostgreSQL, from conda-forge.
select_postgres() {
    # Root's tests run the server as another user, who cannot enter root's home directory.
    local cache=$TOOL_CACHE
    if ((EUID == 0)); then
        cache=/var/cache/connect-node-ci
    fi

    # The subshell keeps the package's other programs, such as kinit and openssl, off the PATH.
    # Old versions need tzdata without depending on it.
    (TOOL_CACHE=$cache install_conda_packages "postgresql-$1" "postgresql=$1" tzdata)

    export CONNECT_NODE_TEST_POSTGRES=$cache/postgresql-$1/bin
}

# Without micromamba, the tests use Debian's version.
prefer_newest_postgres() {
    if [[ -z ${CONNECT_NODE_TEST_POSTGRES:-} ]] && command -v micromamba >/dev/null; then
        select_postgres "$NEWEST_POSTGRES"
    fi
}

# Makes the tests of the MySQL source use MySQL from conda-forge instead of Debian's MariaDB.
select_mysql() {
    (install_conda_packages "mysql-$TESTED_MYSQL" "mysql-server=$TESTED_MYSQL")
    (install_conda_packages "mysql-$NEWEST_MYSQL" "mysql-server=$NEWEST_MYSQL")

    export CONNECT_NODE_TEST_MYSQL=$TOOL_CACHE/mysql-$TESTED_MYSQL/bin/mysqld
    export CONNECT_NODE_TEST_NEWEST_MYSQL=$TOOL_CACHE/mysql-$NEWEST_MYSQL/bin/mysqld
}

# Puts these programs of the conda-forge package $1 on the PATH, without those of its dependencies, such as kinit.
install_conda_programs() {
    local name=${1/=/-} program
    (install_conda_packages "$name" "$1")

    mkdir -p "$TOOL_CACHE/$name/programs"
    for program in "${@:2}"; do
        ln -sf "../bin/$program" "$TOOL_CACHE/$name/programs/"
    done
    PATH=$TOOL_CACHE/$name/programs:$PATH
}

# Succeeds if the command $2 prints a version from $1 on.
has_version() {
    local installed
    installed=$("${@:2}" 2>/dev/null | grep -oE '[0-9]+(\.[0-9]+)*' | sed -n 1p) || return

    printf '%s\n' "$1" "$installed" | sort --version-sort --check=quiet
}

# Takes Python, the JDK and Node.js from conda-forge if the installed ones are too old for the tests, as Debian's are.
select_test_languages() {
    local python
    python=$(<.python-version)

    has_version "$python" python3 --version || install_conda_programs "python=$python" python3
    has_version "$JDK_VERSION" javac --version ||
        install_conda_programs "openjdk=$JDK_VERSION" jar java javac javap keytool
    has_version "$NODEJS_VERSION" node --version || install_conda_programs "nodejs=$NODEJS_VERSION" node npm
}

# Puts a Cargo subcommand on the PATH. Building one takes minutes, so the conda-forge binary is preferred.
install_cargo_tool() {
    local name=$1 version=$2
    local prefix=$TOOL_CACHE/$name-$version
    PATH=$prefix/bin:$PATH
    if [[ -x $prefix/bin/$name ]]; then
        return
    fi
    if command -v micromamba >/dev/null &&
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "$name=$version"; then
        return
    fi
    env -u RUSTC_WORKSPACE_WRAPPER \
        cargo install "$name" --version "$version" --root "$prefix" --locked --quiet --debug
}

# Downloads the dependencies of a pom.xml to target/NAME/lib, where tests/it/support looks for them.
fetch_jars() {
    local pom=$1 directory=$PWD/target/$2
    if cmp -s "$pom" "$directory/fetched-pom.xml"; then
        return
    fi
    rm -rf "${directory:?}/lib"
    mvn -q -B -f "$pom" -Dstyle.color=never dependency:copy-dependencies -DoutputDirectory="$directory/lib" </dev/null
    cp "$pom" "$directory/fetched-pom.xml"
}
