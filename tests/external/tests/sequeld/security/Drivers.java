import java.nio.ByteBuffer;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;

/** Logs in over TLS with PostgreSQL's driver for Java, and prints the SQLSTATE of a denied write. */
public final class Drivers {
    private static void write(String url, String user) throws SQLException {
        try (Connection connection = DriverManager.getConnection(url, user, System.getenv("PGPASSWORD"))) {
            PreparedStatement update = connection.prepareStatement("UPDATE t SET a = ?");
            update.setInt(1, 1);
            update.execute();
        }
    }

    /** The driver loads Java's TLS while the server waits for it, which can take too long on a busy machine. */
    private static void loadTls() throws Exception {
        SSLEngine engine = SSLContext.getDefault().createSSLEngine();
        engine.setUseClientMode(true);
        engine.wrap(ByteBuffer.allocate(0), ByteBuffer.allocate(engine.getSession().getPacketBufferSize()));
    }

    public static void main(String[] arguments) throws Exception {
        loadTls();
        String url = "jdbc:postgresql://localhost:%s/shop?sslmode=verify-full&sslrootcert=%s"
                .formatted(arguments[0], arguments[1]);
        write(url, "ann");
        try {
            write(url, "rita");
        } catch (SQLException error) {
            System.out.println(error.getSQLState());
        }
    }
}
