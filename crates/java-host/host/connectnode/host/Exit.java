package connectnode.host;

/** Ends this process in order, and says in the log who has ended it, where a plug-in did so. */
final class Exit {
    /** It takes some milliseconds, unless a plug-in hangs. The worker waits a little longer. */
    private static final long MAX_MILLIS = 3_000;
    private static final Thread EXPLANATION = Host.IS_SHARED ? new Halt() : Threads.make("exit", Exit::explain);
    private static final int HALT_STATUS = 1;

    /**
     * The shutdown hook of a shared JVM. Java starts hooks on the thread that called System.exit, so the log entry has
     * that thread's unit even if the plugin created the thread. The hook then halts, because other hooks could hang, or
     * close resources that other connectors are using and so make them fail.
     */
    private static final class Halt extends Thread {
        @Override
        public void start() {
            try {
                explain();
            } finally {
                Runtime.getRuntime().halt(HALT_STATUS);
            }
        }
    }

    private Exit() { }

    static void watch() {
        Runtime.getRuntime().addShutdownHook(EXPLANATION);
    }

    /**
     * What plug-ins have left for the end is done, as in Kafka's worker: many have the files deleted then that they
     * have unpacked. Returns where that takes too long.
     */
    static void inOrder() throws InterruptedException {
        Runtime.getRuntime().removeShutdownHook(EXPLANATION);
        Thread exit = Threads.make("end", () -> Runtime.getRuntime().exit(0));
        exit.start();
        exit.join(MAX_MILLIS);
    }

    private static void explain() {
        String who = caller();
        Log.write("ERROR", Exit.class.getName(), who == null ? "This Java process ends, since it got a signal"
            : "This Java process ends, since a plug-in has called System.exit: " + who);
    }

    /**
     * The method that called System.exit or Runtime.exit, with its thread. That call does not return. Null: a signal
     * has come.
     */
    static String caller() {
        for (var thread : Thread.getAllStackTraces().entrySet()) {
            StackTraceElement[] stack = thread.getValue();
            for (int i = stack.length - 2; i >= 0; i--) {
                String method = stack[i].getClassName() + "." + stack[i].getMethodName();
                if (method.equals("java.lang.System.exit") || method.equals("java.lang.Runtime.exit")) {
                    return stack[i + 1] + ", in the thread `" + thread.getKey().getName() + "`";
                }
            }
        }
        return null;
    }
}
