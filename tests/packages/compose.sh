# shellcheck shell=bash
# Checks the Compose example. There is no container engine, so the check starts each service itself, with the settings
# from the file. Only the worker runs from its image.
# shellcheck source=tests/packages/lib.sh
source tests/packages/lib.sh

readonly EXAMPLE=$PWD/examples/compose

# Evaluates a jq filter on the services.
services() {
    jq -r ".services | $1" "$WORK/compose.json"
}

install_conda_packages docker-compose-5 docker-compose=5
expect "the file is valid" docker-compose --file "$EXAMPLE/compose.yaml" config --format json --output "$WORK/compose.json"
expect "it builds the default image" \
    test "$(services '.connect.build | "\(.context)/\(.dockerfile) \(.target)"')" = "$PWD/packaging/Containerfile null"

build_image worker
create_network

readarray -t arguments < <(services '.postgres | (.environment | .POSTGRES_DB, .POSTGRES_USER, .POSTGRES_PASSWORD),
    .command[1:][]')
start_postgres "${arguments[@]}"
logged psql in_network psql --set ON_ERROR_STOP=1 --file "$(services '.postgres.volumes[0].source')"

# Compose starts the worker without waiting for the broker.
readarray -t variables < <(services '.connect.environment | to_entries[] | "--setenv", .key, .value')
start_container connect localhost/worker "${variables[@]}"
readarray -t settings < <(services \
    '.kafka.environment | to_entries[] | "\(.key | ltrimstr("KAFKA_") | ascii_downcase | gsub("_"; "."))=\(.value)"')
start_kafka "${settings[@]}"

readarray -t arguments < <(services '.["create-connector"].command[]')
expect "the connector is created" logged create-connector in_network env --chdir "$EXAMPLE" \
    curl --noproxy '*' --resolve connect:8083:127.0.0.1 "${arguments[@]}"

# `topics tail` needs the topic to exist, as it does when a user gets to this step.
topics=(nsenter --target "$(container_pid connect)" --mount --root --wd env CONNECT_BOOTSTRAP_SERVERS=kafka:9092
    /usr/local/bin/connect-node topics)
has_topic() {
    grep -q shop.public.orders < <(in_network "${topics[@]}" ls)
}
expect "it creates the topic" eventually connect has_topic
start tail "${topics[@]}" tail shop.public.orders --from-beginning
expect "the existing rows reach Kafka" eventually tail grep '"after":{"id":2,"item":"cup"}' "$LOGS/tail.log"
logged psql in_network psql --command "INSERT INTO orders VALUES (3, 'ink')"
expect "a new row reaches Kafka" eventually tail grep '"after":{"id":3,"item":"ink"}' "$LOGS/tail.log"
expect "the worker stops gracefully" stop_container connect
