package connectnode.host;

import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The `group.instance.id` of a {@link GroupMember}, which tells the other members which partitions it may commit.
 *
 * <p>Workers of different versions must understand each other's ids, so the format must not change.
 *
 * @param task the task number
 * @param layout identifies the task count and the topics. Tasks with the same layout have disjoint partitions.
 * @param session distinguishes the memberships of one task
 */
record MemberId(String task, String layout, String session) {
    private static final Pattern FORMAT = Pattern.compile("connect-node-task-(\\d+)-of-(\\d+-\\w+)-(\\w+)");

    /** How another member of the group relates to this one. */
    enum Relation {
        /** This member, or a task that reads other partitions. */
        PEER,
        /** An earlier or later run of a task, which may read the same partitions. */
        RIVAL,
        /** A consumer that connect-node did not start, such as a task of a Java worker. */
        FOREIGN
    }

    static MemberId create(String task, String taskCount, String subscription) {
        String layout = taskCount + "-" + Integer.toHexString(subscription.hashCode());
        return new MemberId(task, layout, Long.toHexString(UUID.randomUUID().getLeastSignificantBits()));
    }

    /** `instanceId` is empty for a member that has none. */
    Relation relationTo(String instanceId) {
        Matcher parts = FORMAT.matcher(instanceId);
        if (!parts.matches()) {
            return Relation.FOREIGN;
        }
        MemberId other = new MemberId(parts.group(1), parts.group(2), parts.group(3));
        boolean isOtherTask = other.layout.equals(layout) && !other.task.equals(task);
        return isOtherTask || other.equals(this) ? Relation.PEER : Relation.RIVAL;
    }

    @Override
    public String toString() {
        return "connect-node-task-" + task + "-of-" + layout + "-" + session;
    }
}
