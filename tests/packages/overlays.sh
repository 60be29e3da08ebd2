# shellcheck shell=bash
# Checks the overlays on images that stand in for the vendors'; see stand-ins/Containerfile.
# shellcheck source=tests/packages/lib.sh
source tests/packages/lib.sh

# The library versions of UBI 9.
readonly GLIBC_MAX=2.34 OPENSSL_MAX=3.0.0
readonly STRING_CONVERTER=org.apache.kafka.connect.storage.StringConverter

# needs_at_most LIBRARY VERSION FILE...: checks the symbol versions that the files require.
needs_at_most() {
    test "$({ objdump -p "${@:3}" | grep -oP "\b$1_\K[0-9.]+$" && echo "$2"; } | sort -V | tail -n 1)" = "$2"
}

# Prints the parts of an image's configuration that an overlay must keep.
start_configuration() {
    buildah inspect --type image "$1" | jq '.OCIv1.config | {User, Entrypoint, Cmd, WorkingDir}'
}

# Prints the number of JVMs in a container that have the input or the output file open.
count_task_jvms() {
    local pid
    for pid in $(pgrep --ns "$(container_pid "$1")" --nslist pid -x java); do
        find "/proc/$pid/fd" \( -lname /tmp/in -o -lname /tmp/out \) -printf "$pid\n" 2>/dev/null || true
    done | sort -u | wc -l
}

# check_overlay VENDOR [BWRAP OPTION...] [-- COMMAND...]: the options must put the worker in the group VENDOR.
check_overlay() {
    local vendor=$1 image=localhost/$1-overlay
    logged "build-$vendor" buildah build --isolation chroot --pull-never --layers --target "$vendor" \
        --build-context jars=target/kafka/lib --tag "localhost/$vendor" tests/packages/stand-ins
    expect "$vendor: the overlay builds" \
        build_image "$vendor-overlay" --target "$vendor" --build-arg VENDOR_IMAGE="localhost/$vendor"
    expect "$vendor: it keeps the user and the start command" \
        diff <(start_configuration "localhost/$vendor") <(start_configuration "$image")

    start_container "$vendor" "$image" "${@:2}"
    expect "$vendor: the worker becomes healthy" eventually "$vendor" http "$REST/health"
    expect "$vendor: it runs Java connectors" copy_line_with_java "$vendor"
    expect "$vendor: they share a JVM" test "$(count_task_jvms "$vendor")" = 1
    expect "$vendor: it uses the image's plugin cache" \
        not grep -E 'cannot cache|creating a class archive' "$LOGS/$vendor.log"
    expect "$vendor: it stops gracefully" stop_container "$vendor"

    start_container "$vendor-hand-back" "$image" --setenv CONNECT_NODE_HAND_BACK true "${@:2}"
    expect "$vendor: it hands the group back" finish "$vendor-hand-back"
    expect "$vendor: it has the same group as a Java worker" grep -q "^group $vendor: " "$LOGS/$vendor-hand-back.log"
}

# Sets `variables` to the bwrap options for NAME=VALUE arguments.
set_variables() {
    local variable
    variables=()
    for variable in "$@"; do
        variables+=(--setenv "${variable%%=*}" "${variable#*=}")
    done
}

build_image java-runtime --target java-runtime
create_network
start_kafka

# In the file, the escape sequence stands for the last letter of the group's name.
set_variables CONNECT_BOOTSTRAP_SERVERS=kafka:9092 'CONNECT_GROUP_ID=confluen\u0074' \
    CONNECT_{CONFIG_STORAGE_TOPIC=confluent-configs,OFFSET_STORAGE_TOPIC=confluent-offsets} \
    CONNECT_STATUS_STORAGE_TOPIC=confluent-status CONNECT_{CONFIG,OFFSET,STATUS}_STORAGE_REPLICATION_FACTOR=1 \
    CONNECT_{KEY,VALUE}_CONVERTER="$STRING_CONVERTER" CONNECT_REST_ADVERTISED_HOST_NAME=connect
check_overlay confluent "${variables[@]}"

# Debezium's image prefers the variable without a prefix.
set_variables BOOTSTRAP_SERVERS=kafka:9092 GROUP_ID=debezium CONNECT_GROUP_ID=other \
    CONFIG_STORAGE_TOPIC=debezium-configs OFFSET_STORAGE_TOPIC=debezium-offsets
check_overlay debezium "${variables[@]}"

# Strimzi's workers take no settings from variables, except through a config provider.
set_variables CONNECT_GROUP_ID=other CONNECT_BROKERS=kafka:9092 CONNECT_TOPIC_TRACKING_ENABLE=invalid
check_overlay strimzi "${variables[@]}" --perms 1777 --size $((5 << 20)) --tmpfs /tmp --remount-ro / \
    --ro-bind tests/packages/stand-ins/strimzi.properties /opt/kafka/custom-config/kafka-connect.properties \
    -- /opt/kafka/kafka_connect_run.sh

create_container localhost/strimzi-overlay
files=("$root"/opt/connect-node/{libexec/connect-node,lib/libsasl2.so.2,lib/sasl2/libgssapiv2.so})
expect "the overlay has the licence notices" has_notices "$root/opt/connect-node/doc"
expect "it works with glibc $GLIBC_MAX" needs_at_most GLIBC "$GLIBC_MAX" "${files[@]}"
expect "it works with OpenSSL $OPENSSL_MAX" needs_at_most OPENSSL "$OPENSSL_MAX" "${files[@]}"

logged build-unsuitable buildah build --isolation chroot --pull-never --layers --target without-openssl \
    --build-context jars=target/kafka/lib --tag localhost/unsuitable tests/packages/stand-ins
expect "the build fails on an unsuitable image" \
    not build_image unsuitable-overlay --target strimzi --build-arg VENDOR_IMAGE=localhost/unsuitable 2>/dev/null
expect "it names the requirement" grep -q 'needs glibc 2.34 and OpenSSL 3' "$LOGS/build-unsuitable-overlay.log"

expect "the build fails on another vendor's image" \
    not build_image mismatch --target debezium --build-arg VENDOR_IMAGE=localhost/strimzi 2>/dev/null
expect "it names the missing directory" grep -q '/kafka/libs is missing' "$LOGS/build-mismatch.log"

# Docker's legacy builder runs these stages for the default image too, and does not define TARGETARCH.
for vendor in confluent debezium strimzi; do
    expect "$vendor: the unused stage does not fail the legacy builder" \
        build_image unused --target "$vendor" --build-arg TARGETARCH=
done
