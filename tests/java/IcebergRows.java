import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.hadoop.HadoopTables;
import org.apache.iceberg.io.CloseableIterable;

/** Prints the `id` of each row of the Iceberg table in the given directory. */
public final class IcebergRows {
    public static void main(String[] arguments) throws Exception {
        HadoopTables tables = new HadoopTables(new Configuration());
        try (CloseableIterable<Record> rows = IcebergGenerics.read(tables.load(arguments[0])).build()) {
            rows.forEach(row -> System.out.println(row.getField("id")));
        }
    }
}
