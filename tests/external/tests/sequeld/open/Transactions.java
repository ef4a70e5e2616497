import java.io.StringReader;
import java.sql.*;
import org.postgresql.PGConnection;

/** Uses JDBC with autocommit off, and prints what it observes. Arguments: URL, and "all" or "portable". */
public class Transactions {
    public static void main(String[] arguments) throws Exception {
        try (Connection connection = DriverManager.getConnection(arguments[0])) {
            connection.setAutoCommit(false);
            Statement statement = connection.createStatement();
            statement.execute("CREATE TABLE p (n int PRIMARY KEY, v text)");
            PreparedStatement insert = connection.prepareStatement("INSERT INTO p VALUES (?, ?)");
            for (int n = 0; n < 50; n++) {
                insert.setInt(1, n);
                insert.setString(2, "batch");
                insert.addBatch();
            }
            System.out.println(java.util.Arrays.stream(insert.executeBatch()).sum());
            connection.commit();

            // The cursor is opened before the first write, and the update becomes a named statement.
            Statement reading = connection.createStatement();
            reading.setFetchSize(7);
            PreparedStatement update = connection.prepareStatement("UPDATE p SET v = ? WHERE n = ?");
            for (ResultSet rows = reading.executeQuery("SELECT n FROM p ORDER BY n"); rows.next(); ) {
                update.setString(1, "seen");
                update.setInt(2, rows.getInt(1));
                System.out.print(update.executeUpdate());
            }
            Savepoint savepoint = connection.setSavepoint();
            try {
                insert.executeUpdate();
            } catch (SQLException error) {
                System.out.println(" " + error.getSQLState());
                connection.rollback(savepoint);
            }
            connection.commit();
            statement.executeUpdate("DELETE FROM p");
            connection.rollback();

            connection.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
            PreparedStatement keyed = connection.prepareStatement("INSERT INTO p VALUES (99, 'key')", new String[] {"n"});
            keyed.executeUpdate();
            ResultSet keys = keyed.getGeneratedKeys();
            System.out.println(keys.next() ? keys.getInt(1) : -1);
            if (arguments[1].equals("all")) {
                var copy = connection.unwrap(PGConnection.class).getCopyAPI();
                System.out.println(copy.copyIn("COPY p FROM STDIN (FORMAT csv)", new StringReader("100,copied\n")));
            }
            connection.commit();
            ResultSet rows = statement.executeQuery("SELECT v, count(*) FROM p GROUP BY v ORDER BY v");
            while (rows.next()) {
                System.out.println(rows.getString(1) + " " + rows.getInt(2));
            }
        }
        System.out.println("all is well");
    }
}
