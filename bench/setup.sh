# shellcheck shell=bash
# Functions for the benchmarks' run scripts. Source this file in the repository root.

# shellcheck source=.ci/setup.sh
source .ci/setup.sh

readonly CONFLUENT_KAFKA_VERSION=2.16.2
readonly KAFKA_CLIENT_VENV=$TOOL_CACHE/confluent-kafka-$CONFLUENT_KAFKA_VERSION

# Downloads Kafka's JARs, and makes a release build unless the arguments have --node or --help.
prepare_worker() {
    if [[ " $* " == *" --node"[\ =]* || " $* " == *" --help "* ]]; then
        fetch_jars tests/kafka/pom.xml kafka
    else
        bench/prepare
    fi
}

install_kafka_client() {
    if ! "$KAFKA_CLIENT_VENV/bin/python" -c 'import confluent_kafka' 2>/dev/null; then
        python3 -m venv "$KAFKA_CLIENT_VENV"
        "$KAFKA_CLIENT_VENV/bin/pip" install --quiet --disable-pip-version-check \
            "confluent-kafka==$CONFLUENT_KAFKA_VERSION"
    fi
}
