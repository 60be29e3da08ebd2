package connectnode.host;

import java.util.concurrent.ExecutorService;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * Threads that do not keep the process alive. Each one inherits the class loader of the thread that made it, and the
 * unit whose name is in the log.
 */
final class Threads {
    private Threads() { }

    static void start(String name, Runnable work) {
        make(name, work).start();
    }

    /**
     * Runs work that covers all that came before it began. So while it runs, one more turn waits, and others are
     * dropped, as are those that come after the end. The thread is made for the first turn.
     */
    static ExecutorService turns(String name) {
        return new ThreadPoolExecutor(1, 1, 0, TimeUnit.SECONDS, new LinkedBlockingQueue<>(1),
            work -> make(name, work), new ThreadPoolExecutor.DiscardPolicy());
    }

    static Thread make(String name, Runnable work) {
        String unit = Log.UNIT.get();
        Thread thread = new Thread(work, unit.isEmpty() ? name : unit + " " + name);
        thread.setDaemon(true);
        if (Host.IS_SHARED) {
            HeapWatch.register(thread, unit);
        }
        return thread;
    }
}
