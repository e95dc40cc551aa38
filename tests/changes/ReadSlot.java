import java.sql.Connection;
import java.sql.DriverManager;
import org.postgresql.PGConnection;

/** Reads two transactions through pgJDBC's replication API, each in a stream of its own, and prints the kinds of the messages. */
public class ReadSlot {
    public static void main(String[] arguments) throws Exception {
        String url = arguments[0] + "&replication=database&assumeMinServerVersion=10&preferQueryMode=simple";
        try (Connection writer = DriverManager.getConnection(arguments[0]); Connection reader = DriverManager.getConnection(url)) {
            var api = reader.unwrap(PGConnection.class).getReplicationAPI();
            api.createReplicationSlot().logical().withSlotName("jdbc").withOutputPlugin("pgoutput").make();
            for (String statement : new String[] {"INSERT INTO t VALUES (-1)", "DELETE FROM t WHERE id = -1"}) {
                writer.createStatement().execute(statement);
                var stream = api.replicationStream().logical().withSlotName("jdbc")
                    .withSlotOption("proto_version", 1).withSlotOption("publication_names", "p").start();
                char kind;
                do {
                    kind = (char) stream.read().get();
                    System.out.print(kind);
                } while (kind != 'C');
                stream.setFlushedLSN(stream.getLastReceiveLSN());
                stream.forceUpdateStatus();
                stream.close();
            }
            api.dropReplicationSlot("jdbc");
        }
    }
}
