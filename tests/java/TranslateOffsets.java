import java.time.Duration;
import java.util.Map;
import org.apache.kafka.connect.mirror.RemoteClusterUtils;

/** Prints a group's translated offsets. The arguments are the target cluster, the source alias and the group. */
public class TranslateOffsets {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        RemoteClusterUtils.translateOffsets(settings, arguments[1], arguments[2], Duration.ofSeconds(60))
            .forEach((partition, offset) -> System.out.println(partition + " " + offset.offset()));
    }
}
