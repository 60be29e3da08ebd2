import java.lang.reflect.Method;
import java.util.List;
import java.util.Map;

import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/**
 * Asks the Java side of connect-node whose `commitRecord` it calls: first a task that has none, then one that was
 * written for Kafka 3.
 */
public final class OlderTask {
    private static class Plain extends SourceTask {
        @Override
        public void start(Map<String, String> config) { }

        @Override
        public List<SourceRecord> poll() {
            return List.of();
        }

        @Override
        public void stop() { }

        @Override
        public String version() {
            return "1";
        }
    }

    private static final class Older extends Plain {
        /** An override with the jars of Kafka 3. */
        public void commitRecord(SourceRecord record) { }
    }

    public static void main(String[] arguments) throws ReflectiveOperationException {
        Class<?> host = Class.forName("connectnode.host.Confirmations");
        Method isWanted = host.getDeclaredMethod("isWanted", SourceTask.class);
        isWanted.setAccessible(true);
        System.out.println(isWanted.invoke(null, new Plain()) + " " + isWanted.invoke(null, new Older()));
    }
}
