import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hdfs.MiniDFSCluster;

/** Runs a name node and a data node on the loopback interface. The arguments are a port and a data directory. */
class Hdfs {
    public static void main(String[] arguments) throws Exception {
        Configuration configuration = new Configuration();
        configuration.set(MiniDFSCluster.HDFS_MINIDFS_BASEDIR, arguments[1]);
        configuration.set("dfs.datanode.hostname", "127.0.0.1");
        MiniDFSCluster cluster = new MiniDFSCluster.Builder(configuration)
                .nameNodePort(Integer.parseInt(arguments[0]))
                .numDataNodes(1)
                .build();
        cluster.waitActive();
        System.out.println("The cluster is ready");
        Thread.currentThread().join();
    }
}
