import org.apache.kafka.connect.mirror.DefaultReplicationPolicy;

/** A custom replication policy for MirrorMaker, which appends a suffix to the names of remote topics. */
public class SuffixPolicy extends DefaultReplicationPolicy {
    @Override
    public String formatRemoteTopic(String sourceAlias, String topic) {
        return topic + "-copy";
    }
}
