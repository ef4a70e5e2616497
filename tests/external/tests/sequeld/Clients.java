import java.math.BigDecimal;
import java.sql.BatchUpdateException;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.ResultSetMetaData;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.sql.Statement;
import java.sql.Types;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.OffsetDateTime;
import java.util.Arrays;
import java.util.Timer;
import java.util.TimerTask;
import java.util.UUID;
import org.postgresql.PGConnection;
import org.postgresql.util.PSQLException;

/** Has PostgreSQL's driver for Java do what programs do with it, and prints all that it sees. */
public final class Clients {
    private static void show(String name, Object... found) {
        System.out.println(name + ": " + Arrays.deepToString(found));
    }

    private static String rows(ResultSet rows) throws SQLException {
        ResultSetMetaData about = rows.getMetaData();
        var text = new StringBuilder();
        for (int at = 1; at <= about.getColumnCount(); at++) {
            text.append(about.getColumnName(at)).append(' ').append(about.getColumnTypeName(at)).append(", ");
        }
        while (rows.next()) {
            text.append("\n ");
            for (int at = 1; at <= about.getColumnCount(); at++) {
                Object value = rows.getObject(at);
                text.append(' ').append(value instanceof byte[] bytes ? Arrays.toString(bytes) : value);
            }
        }
        return text.toString();
    }

    private static String why(SQLException error) {
        var told = error instanceof PSQLException known ? known.getServerErrorMessage() : null;
        String more = told == null ? "" : String.join(" ", "" + told.getTable(), "" + told.getConstraint(),
            "" + told.getDetail(), "" + told.getHint(), "" + told.getColumn(), "" + told.getPosition());
        return error.getSQLState() + " " + error.getMessage() + " " + more;
    }

    private interface Work {
        void run() throws SQLException;
    }

    private static void refused(String name, Work work) {
        try {
            work.run();
        } catch (SQLException error) {
            show(name, why(error));
            return;
        }
        throw new AssertionError(name + " is not refused");
    }

    private static void types(Connection one) throws SQLException {
        String sql = "INSERT INTO many VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?::jsonb, ?) RETURNING *";
        try (PreparedStatement insert = one.prepareStatement(sql)) {
            // From the fifth execution on, the driver uses a named statement and binary values.
            for (int number = 0; number < 8; number++) {
                Object[] values = {number, 1L << 40, 1.5, new BigDecimal("123.4500"), "Zoë\n", new byte[] {0, -1}, true,
                    LocalDate.of(1969, 7, 20), LocalDateTime.of(2024, 2, 29, 1, 2, 3, 4000),
                    OffsetDateTime.parse("2024-02-29T01:02:03+03:00"), "{\"a\": 1}", new UUID(1, 2)};
                for (int at = 0; at < values.length; at++) {
                    insert.setObject(at + 1, values[at]);
                }
                show("insert", rows(insert.executeQuery()));
            }
            int[] kinds = {Types.INTEGER, Types.BIGINT, Types.DOUBLE, Types.NUMERIC, Types.VARCHAR, Types.BINARY, Types.BOOLEAN,
                Types.DATE, Types.TIMESTAMP, Types.TIMESTAMP_WITH_TIMEZONE, Types.VARCHAR, Types.OTHER};
            for (int at = 0; at < kinds.length; at++) {
                insert.setNull(at + 1, kinds[at]);
            }
            show("nulls", rows(insert.executeQuery()));
        }
        try (PreparedStatement read = one.prepareStatement("SELECT * FROM many WHERE a = ?")) {
            for (int number = 0; number < 8; number++) {
                read.setInt(1, number);
                show("select", rows(read.executeQuery()));
            }
        }
    }

    private static void batches(Connection one) throws SQLException {
        String sql = "INSERT INTO item (name) VALUES (?)";
        try (PreparedStatement insert = one.prepareStatement(sql, Statement.RETURN_GENERATED_KEYS)) {
            for (int round = 0; round < 3; round++) {
                for (int number = 0; number < 4; number++) {
                    insert.setString(1, round + " " + number);
                    insert.addBatch();
                }
                show("batch", insert.executeBatch(), rows(insert.getGeneratedKeys()));
            }
        }
        try (PreparedStatement insert = one.prepareStatement(sql)) {
            for (String name : new String[] {"a", "b", "a", "c"}) {
                insert.setString(1, name);
                insert.addBatch();
            }
            insert.executeBatch();
        } catch (BatchUpdateException error) {
            // The driver also says which entry it was.
            show("broken batch", error.getUpdateCounts(), error.getSQLState(), why(error.getNextException()));
        }
        try (Statement plain = one.createStatement()) {
            plain.addBatch("INSERT INTO item (name) VALUES ('x')");
            plain.addBatch("UPDATE item SET name = 'y' WHERE name = 'x'");
            plain.addBatch("DELETE FROM item WHERE name = 'y'");
            show("plain batch", plain.executeBatch(), rows(plain.executeQuery("SELECT count(*) FROM item")));
        }
    }

    private static void statements(Connection one) throws SQLException {
        try (Statement plain = one.createStatement()) {
            boolean has = plain.execute("INSERT INTO item (name) VALUES ('p'); SELECT 2 AS two; DELETE FROM item WHERE name = 'p'");
            show("several", has, plain.getUpdateCount(), plain.getMoreResults(), rows(plain.getResultSet()),
                plain.getMoreResults(), plain.getUpdateCount());
            show("function", rows(plain.executeQuery("SELECT add('f')")));
            for (SQLWarning warning = plain.getWarnings(); warning != null; warning = warning.getNextWarning()) {
                show("warning", why(warning));
            }
            refused("duplicate", () -> plain.execute("INSERT INTO item (name) VALUES ('f')"));
            refused("syntax", () -> plain.execute("INSERT INTO item VALUS (1)"));
            refused("unknown", () -> plain.execute("SELECT * FROM nowhere"));
            show("keys", plain.executeUpdate("INSERT INTO item (name) VALUES ('k')", new String[] {"id"}),
                rows(plain.getGeneratedKeys()));
            one.setAutoCommit(false);
            plain.setFetchSize(3);
            show("fetched", rows(plain.executeQuery("SELECT name FROM item ORDER BY id")));
            one.commit();
            one.setAutoCommit(true);
            one.setReadOnly(true);
            show("read-only", one.isReadOnly(), rows(plain.executeQuery("SELECT 1")));
            one.setReadOnly(false);
            plain.execute("DELETE FROM item WHERE name = 'k'");
            one.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
            show("isolation", one.getTransactionIsolation(), plain.executeUpdate("DELETE FROM item WHERE name = 'f'"));
            new Timer(true).schedule(new TimerTask() {
                @Override
                public void run() {
                    try {
                        plain.cancel();
                    } catch (SQLException error) {
                        show("cancel", why(error));
                    }
                }
            }, 300);
            refused("cancelled", () -> plain.execute("SELECT pg_sleep(20)"));
            plain.setQueryTimeout(1);
            refused("late", () -> plain.execute("SELECT pg_sleep(20)"));
            show("after", rows(plain.executeQuery("SELECT 5")), one.isValid(1));
        }
    }

    /** What works with every database. */
    private static void portable(Connection one) throws SQLException {
        try (Statement plain = one.createStatement()) {
            plain.execute("CREATE TABLE java (id bigint PRIMARY KEY, name text UNIQUE, price double precision, ok boolean, raw bytea)");
            String sql = "INSERT INTO java VALUES (?, ?, ?, ?, ?)";
            try (PreparedStatement insert = one.prepareStatement(sql, Statement.RETURN_GENERATED_KEYS)) {
                for (int number = 0; number < 20; number++) {
                    Object[] values = {(long) number, "Zoë " + number, number / 4.0, number % 2 == 0, new byte[] {0, -1}};
                    for (int at = 0; at < values.length; at++) {
                        insert.setObject(at + 1, values[at]);
                    }
                    if (number < 8) {
                        show("insert", insert.executeUpdate(), rows(insert.getGeneratedKeys()));
                    } else {
                        insert.addBatch();
                    }
                }
                show("batch", insert.executeBatch());
            }
            try (PreparedStatement read = one.prepareStatement("SELECT * FROM java WHERE id = ? OR name = ?")) {
                for (long number = 0; number < 8; number++) {
                    read.setLong(1, number);
                    read.setString(2, "Zoë 9");
                    show("select", rows(read.executeQuery()));
                }
            }
            one.setAutoCommit(false);
            plain.setFetchSize(3);
            show("fetched", rows(plain.executeQuery("SELECT name FROM java ORDER BY id")));
            one.rollback();
            one.setAutoCommit(true);
            for (String wrong : new String[] {"INSERT INTO java (id) VALUES (1)", "SELECT * FROM nowhere", "SELEC 1"}) {
                try {
                    plain.execute(wrong);
                } catch (SQLException error) {
                    show("error", error.getSQLState());
                }
            }
        }
    }

    public static void main(String[] arguments) throws SQLException {
        try (Connection one = DriverManager.getConnection(arguments[0])) {
            if (arguments[1].equals("portable")) {
                portable(one);
                System.out.println("all is well");
                return;
            }
            try (Statement plain = one.createStatement()) {
                plain.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public");
                plain.execute("CREATE TABLE many (a int, b bigint, c float8, d numeric, e text, f bytea, g boolean, h date,"
                    + " i timestamp, j timestamptz, k jsonb, l uuid)");
                plain.execute("CREATE TABLE item (id serial PRIMARY KEY, name text UNIQUE)");
                plain.execute("CREATE FUNCTION add(called text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE WARNING 'adds %', called;"
                    + " INSERT INTO item (name) VALUES (called); RETURN 7; END $$");
            }
            types(one);
            batches(one);
            statements(one);
            show("tables", rows(one.getMetaData().getTables(null, "public", "%", null)));
            show("notifications", one.unwrap(PGConnection.class).getNotifications().length);
        }
        System.out.println("all is well");
    }
}
