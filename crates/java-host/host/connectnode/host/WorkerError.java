package connectnode.host;

/**
 * The error of an offset read, or of a plugin that runs in the worker. It is reported back to the worker unchanged. As
 * the cause of a {@link ChainError} it concerns one record, and on its own it fails the task.
 */
final class WorkerError extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final int kind;
    private final String className;
    private final String causes;
    private final String remedy;
    private final String setting;

    private WorkerError(int kind, String className, String message, String causes, String remedy, String setting) {
        super(message, null, false, false);
        this.kind = kind;
        this.className = className;
        this.causes = causes;
        this.remedy = remedy;
        this.setting = setting;
    }

    static WorkerError read(In in) {
        return new WorkerError(in.u8(), in.text(), in.text(), in.text(), in.text(), in.text());
    }

    Out write(Out out) {
        return out.u8(kind).text(className).text(getMessage()).text(causes).text(remedy).text(setting);
    }

    int kind() {
        return kind;
    }

    @Override
    public String toString() {
        return causes.isEmpty() ? getMessage() : getMessage() + "\n" + causes;
    }
}
