# Streams the changes of a PostgreSQL table to Kafka. See docs/packages/compose.md.
name: connect-node-example

services:
  kafka:
    image: docker.io/apache/kafka:4.3.0
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT://kafka:9092,CONTROLLER://kafka:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      # A single broker supports only one replica.
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"

  postgres:
    image: docker.io/library/postgres:17
    command: [postgres, -c, wal_level=logical]
    environment:
      POSTGRES_DB: shop
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: example
    volumes:
      - ./orders.sql:/docker-entrypoint-initdb.d/orders.sql:ro
    healthcheck:
      # The server accepts TCP connections only after it has run orders.sql.
      test: [CMD, pg_isready, --host=localhost, --username=shop]
      interval: 1s
      retries: 60

  connect:
    build:
      context: ../..
      dockerfile: packaging/Containerfile
    restart: on-failure
    depends_on: [kafka]
    ports:
      - 127.0.0.1:8083:8083
    environment:
      CONNECT_BOOTSTRAP_SERVERS: kafka:9092
      # Opens the API to the other containers, and to the port that is published on this machine's loopback address.
      CONNECT_LISTENERS: http://:8083
      CONNECT_GROUP_ID: example
      CONNECT_CONFIG_STORAGE_TOPIC: example-configs
      CONNECT_OFFSET_STORAGE_TOPIC: example-offsets
      CONNECT_STATUS_STORAGE_TOPIC: example-status
      CONNECT_CONFIG_STORAGE_REPLICATION_FACTOR: "1"
      CONNECT_OFFSET_STORAGE_REPLICATION_FACTOR: "1"
      CONNECT_STATUS_STORAGE_REPLICATION_FACTOR: "1"
      CONNECT_KEY_CONVERTER: org.apache.kafka.connect.json.JsonConverter
      CONNECT_VALUE_CONVERTER: org.apache.kafka.connect.json.JsonConverter
      CONNECT_KEY_CONVERTER_SCHEMAS_ENABLE: "false"
      CONNECT_VALUE_CONVERTER_SCHEMAS_ENABLE: "false"

  # Creates the connector as soon as the worker accepts it, and exits.
  create-connector:
    image: docker.io/curlimages/curl:8.11.1
    depends_on:
      connect:
        condition: service_started
      postgres:
        condition: service_healthy
    volumes:
      - ./orders.json:/example/orders.json:ro
    working_dir: /example
    command: >-
      --silent --show-error --fail --retry 120 --retry-delay 1 --retry-all-errors
      --request PUT --json @orders.json http://connect:8083/connectors/orders/config
