# shellcheck shell=bash
# The functions that the checks share. A check's servers and containers run in a network namespace of their own, so
# they can use their default ports and cannot reach other hosts.
set -euo pipefail
# shellcheck source=.ci/setup.sh
source .ci/setup.sh

readonly OUTPUT=$PWD/target/packages
readonly DIST=$OUTPUT/dist
readonly BASE_IMAGE=localhost/debian:12
readonly REST=http://127.0.0.1:8083
readonly WAIT_SECONDS=240
LOGS=$OUTPUT/logs/$(basename "$0" .sh)
WORK=$(mktemp -d)
readonly LOGS WORK

rm -rf "$LOGS"
mkdir -p "$LOGS"
chmod 755 "$WORK"
echo "127.0.0.1 localhost kafka postgres connect $(hostname)" >"$WORK/hosts"

declare -A processes=()
containers=()

clean_up() {
    local pid
    # Otherwise the shell reports each process that it kills.
    exec 2>/dev/null
    for pid in "${processes[@]}"; do
        # A container ends with its first process, which is the child of bwrap.
        # shellcheck disable=SC2046
        kill -KILL $(pgrep -P "$pid") "$pid" || true
    done
    wait
    ((${#containers[@]} == 0)) || buildah rm "${containers[@]}" >/dev/null
    rm -rf "$WORK"
}
trap clean_up EXIT

fail() {
    echo "FAILED: $1; see $LOGS" >&2
    exit 1
}

# expect DESCRIPTION COMMAND...: fails the check unless the command succeeds.
expect() {
    "${@:2}" || fail "$1"
    echo "ok: $1"
}

not() {
    ! "$@"
}

# logged NAME COMMAND...: appends the command's output to a log, and shows the end of the log if the command fails.
logged() {
    "${@:2}" >>"$LOGS/$1.log" 2>&1 </dev/null || {
        tail -n 30 "$LOGS/$1.log" >&2
        return 1
    }
}

# eventually PROCESS COMMAND...: repeats the command until it succeeds, as long as the named process is running.
eventually() {
    local deadline=$((SECONDS + WAIT_SECONDS))
    until "${@:2}" >/dev/null 2>&1; do
        if ((SECONDS > deadline)) || ! kill -0 "${processes[$1]}" 2>/dev/null; then
            tail -n 30 "$LOGS/$1.log" >&2
            return 1
        fi
        sleep 0.5
    done
}

# Network and processes

create_network() {
    unshare --net sh -c 'ip link set lo up && exec sleep infinity' >"$LOGS/network.log" 2>&1 &
    processes[network]=$!
    eventually network grep -qx sleep "/proc/$!/comm" || fail "cannot create a network namespace"
}

in_network() {
    nsenter --target "${processes[network]}" --net "$@"
}

# start NAME COMMAND...: runs a command in the background, in the check's network.
start() {
    nsenter --target "${processes[network]}" --net "${@:2}" >"$LOGS/$1.log" 2>&1 </dev/null &
    processes[$1]=$!
}

# Waits for a process to exit, and returns its exit code.
finish() {
    local pid=${processes[$1]}
    timeout "$WAIT_SECONDS" tail --pid "$pid" --sleep-interval 0.2 -f /dev/null || fail "$1 did not exit"
    unset "processes[$1]"
    wait "$pid"
}

http() {
    in_network curl --silent --show-error --fail-with-body --noproxy '*' --max-time 120 "$@"
}

# start_kafka [SETTING...]: starts a broker on port 9092. The default settings are those of a single local broker.
start_kafka() {
    fetch_jars tests/kafka/pom.xml kafka
    (($# > 0)) || set -- node.id=1 process.roles=broker,controller controller.listener.names=CONTROLLER \
        listeners=PLAINTEXT://kafka:9092,CONTROLLER://kafka:9093 controller.quorum.voters=1@kafka:9093 \
        {offsets.topic,transaction.state.log}.replication.factor=1 transaction.state.log.min.isr=1 \
        {offsets.topic,transaction.state.log}.num.partitions=1
    printf '%s\n' "$@" "log.dirs=$WORK/kafka" >"$WORK/kafka.properties"
    local java=(java -Xmx512m -XX:TieredStopAtLevel=1 "-Djdk.net.hosts.file=$WORK/hosts" -cp "target/kafka/lib/*")
    logged format "${java[@]}" kafka.tools.StorageTool format --config "$WORK/kafka.properties" \
        --cluster-id cGFja2FnZXMtdGVzdHMtMQ
    start kafka "${java[@]}" kafka.Kafka "$WORK/kafka.properties"
    eventually kafka grep -q 'Kafka Server started' "$LOGS/kafka.log" || fail "the broker did not start"
}

# start_postgres DATABASE USER PASSWORD [OPTION...]: starts a server on port 5432, and makes it the default of psql.
start_postgres() {
    local programs as_postgres=(setpriv --reuid postgres --regid postgres --clear-groups env --chdir "$WORK")
    compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || install_packages postgresql
    programs=$(find /usr/lib/postgresql/*/bin -maxdepth 0 | sort -V | tail -n 1)
    export PGHOST=127.0.0.1 PGPORT=5432 PGDATABASE=$1 PGUSER=$2 PGPASSWORD=$3

    echo "$PGPASSWORD" >"$WORK/password"
    install -d -o postgres "$WORK/postgres"
    logged initdb "${as_postgres[@]}" "$programs/initdb" --no-sync --auth scram-sha-256 --username "$PGUSER" \
        --pwfile "$WORK/password" "$WORK/postgres"

    start postgres "${as_postgres[@]}" "$programs/postgres" -D "$WORK/postgres" -k "$WORK/postgres" "${@:4}"
    eventually postgres in_network createdb
}

# Images and containers

buildah() {
    command buildah --root "$OUTPUT/storage" --runroot "$OUTPUT/storage-run" --storage-driver overlay "$@"
}

# Creates the image that stands in for debian:12-slim, from Debian's packages.
create_base_image() {
    buildah inspect --type image "$BASE_IMAGE" >/dev/null 2>&1 && return
    local archive=$TOOL_CACHE/debian-12.tar container
    if [[ ! -e $archive ]]; then
        mkdir -p "$TOOL_CACHE"
        logged base mmdebstrap --variant=apt --format=tar --dpkgopt=force-unsafe-io bookworm "$archive.part"
        mv "$archive.part" "$archive"
    fi
    container=$(buildah from scratch)
    logged base buildah add "$container" "$archive" /
    # Builds download packages, so they must trust the same certificate authorities as this machine.
    if [[ -d /usr/local/share/ca-certificates ]]; then
        logged base buildah add "$container" /usr/local/share/ca-certificates /usr/local/share/ca-certificates
    fi
    buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
    logged base buildah commit --rm "$container" "$BASE_IMAGE"
}

# build_image NAME [OPTION...]: builds localhost/NAME from packaging/Containerfile.
build_image() {
    create_base_image
    logged "build-$1" buildah build --isolation chroot --pull-never --layers --file packaging/Containerfile \
        --build-arg BASE_IMAGE="$BASE_IMAGE" --build-context dist="$DIST" --tag "localhost/$1" "${@:2}" .
}

# Creates a container from an image, and sets `container` to its name and `root` to its file system.
create_container() {
    container=$(buildah from --pull-never "$1")
    containers+=("$container")
    root=$(buildah mount "$container")
}

# start_container NAME IMAGE [BWRAP OPTION...] [-- COMMAND...]: runs an image as a container engine would, with its user,
# environment, entry point and command. `buildah run` cannot make the root read-only or run a program as process 1.
start_container() {
    local name=$1 image=$2 options=() command=() entry_point=() environment=() config variable user group container root
    shift 2
    while (($# > 0)) && [[ $1 != -- ]]; do
        options+=("$1")
        shift
    done
    config=$(buildah inspect --type image "$image" | jq .OCIv1.config)
    readarray -t entry_point < <(jq -r '.Entrypoint[]?' <<<"$config")
    readarray -t command < <(jq -r '.Cmd[]?' <<<"$config")
    (($# == 0)) || command=("${@:2}")
    while IFS= read -r variable; do
        environment+=(--setenv "${variable%%=*}" "${variable#*=}")
    done < <(jq -r '.Env[]' <<<"$config")
    IFS=: read -r user group < <(jq -r .User <<<"$config")
    create_container "$image"
    cp "$WORK/hosts" "$root/etc/hosts"
    start "$name" bwrap --bind "$root" / --dev /dev --proc /proc --ro-bind /sys /sys --unshare-pid --as-pid-1 \
        --clearenv "${environment[@]}" --chdir "$(jq -r '.WorkingDir // "/"' <<<"$config")" "${options[@]}" \
        setpriv --reuid "$user" --regid "${group:-0}" --clear-groups "${entry_point[@]}" "${command[@]}"
}

# Prints the ID of a container's first process.
container_pid() {
    pgrep -P "${processes[$1]}"
}

# Stops a container as a container engine would, and returns its exit code.
stop_container() {
    kill -TERM "$(container_pid "$1")"
    finish "$1"
}

# Creates a Java source and sink, and waits until they have copied a line within the container's /tmp.
copy_line_with_java() {
    local files
    files=/proc/$(container_pid "$1")/root/tmp
    local common='"plugin.runtime": "java", "value.converter": "org.apache.kafka.connect.storage.StringConverter"'
    install -m 644 <(echo "a line") "$files/in"
    logged requests http -X PUT "$REST/connectors/source/config" --json \
        "{$common, \"connector.class\": \"FileStreamSource\", \"file\": \"/tmp/in\", \"topic\": \"$1-lines\"}" &&
        logged requests http -X PUT "$REST/connectors/sink/config" --json \
            "{$common, \"connector.class\": \"FileStreamSink\", \"file\": \"/tmp/out\", \"topics\": \"$1-lines\"}" &&
        eventually "$1" cmp "$files/in" "$files/out" &&
        http "$REST/connectors?expand=status" | jq -e '[.[].status.tasks[].runtime] == ["java", "java"]' >/dev/null
}

# Checks a directory with licence notices.
has_notices() {
    grep -q '^tokio [0-9]' "$1/THIRD-PARTY-NOTICES" &&
        grep -q '^rdkafka-sys .*: librdkafka/LICENSE$' "$1/THIRD-PARTY-NOTICES" &&
        not grep -q '^proptest ' "$1/THIRD-PARTY-NOTICES"
}
