import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;

/**
 * Counts the numbers in the topic orders by their last digit, with a repartition topic and a RocksDB store. Takes the
 * bootstrap servers and the state directory, and runs until its standard input ends.
 */
public class Totals {
    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.put("application.id", "totals");
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("state.dir", arguments[1]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("repartition.purge.interval.ms", "1000");
        settings.put("session.timeout.ms", "15000");
        settings.put("transaction.timeout.ms", "60000");

        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("orders")
                .groupBy((key, number) -> number.substring(number.length() - 1))
                .count(Materialized.as("counts"))
                .toStream()
                .mapValues(count -> count.toString())
                .to("order-counts");

        try (KafkaStreams streams = new KafkaStreams(builder.build(), settings)) {
            streams.start();
            System.in.readAllBytes();
        }
    }
}
