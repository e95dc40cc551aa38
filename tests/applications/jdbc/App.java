import java.sql.*;
import java.util.*;
import org.postgresql.PGConnection;
import org.postgresql.PGNotification;

/** A library's loans on plain JDBC. Like Flyway, it migrates under an advisory lock and records each version. */
public class App {
    static final String[] MIGRATIONS = {
        """
        CREATE DOMAIN isbn AS varchar(13) CHECK (VALUE ~ '^[0-9]{13}$');
        CREATE TABLE books (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, code isbn UNIQUE, title text NOT NULL);
        CREATE TABLE loans (id serial PRIMARY KEY, book_id bigint NOT NULL REFERENCES books ON DELETE RESTRICT,
                            reader text NOT NULL, due date NOT NULL, returned timestamptz);
        CREATE UNIQUE INDEX one_open_loan ON loans (book_id) WHERE returned IS NULL;
        COMMENT ON TABLE loans IS 'Books that were lent'
        """,
        """
        CREATE TABLE audit (id bigserial PRIMARY KEY, operation text, loan jsonb);
        CREATE FUNCTION audit_loan() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            INSERT INTO audit (operation, loan) VALUES (TG_OP, to_jsonb(NEW));
            PERFORM pg_notify('loans', NEW.reader);
            RETURN NULL;
        END $$;
        CREATE TRIGGER audit_loan AFTER INSERT OR UPDATE ON loans FOR EACH ROW EXECUTE FUNCTION audit_loan();
        CREATE FUNCTION loans_of(name text) RETURNS bigint LANGUAGE sql STABLE AS 'SELECT count(*) FROM loans WHERE reader = name';
        CREATE VIEW on_loan AS SELECT title, reader FROM loans JOIN books ON books.id = book_id WHERE returned IS NULL
        """
    };

    public static void main(String[] arguments) throws SQLException {
        try (Connection connection = connect(); Connection listener = connect()) {
            check(List.of(2, 0), List.of(migrate(connection), migrate(listener)));
            listener.createStatement().execute("LISTEN loans");
            lend(connection);
            List<String> readers = new ArrayList<>();
            while (readers.size() < 8) {
                for (PGNotification it : listener.unwrap(PGConnection.class).getNotifications(0)) readers.add(it.getParameter());
            }
            check("reader 7", readers.get(7));
            reflect(connection.getMetaData());
            connection.createStatement().execute("DROP SCHEMA public CASCADE");
            check(List.of(), column(connection.getMetaData().getTables(null, null, "loans", null), "TABLE_NAME"));
        }
    }

    static Connection connect() throws SQLException {
        Map<String, String> env = System.getenv();
        String url = "jdbc:postgresql://%s:%s/%s".formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE"));
        return DriverManager.getConnection(url, env.get("PGUSER"), env.get("PGPASSWORD"));
    }

    static int migrate(Connection connection) throws SQLException {
        Statement statement = connection.createStatement();
        statement.execute("SELECT pg_advisory_lock(4711)");
        statement.execute("CREATE TABLE IF NOT EXISTS versions (version int PRIMARY KEY, at timestamptz DEFAULT now())");
        int applied = column(statement.executeQuery("SELECT version FROM versions"), "version").size();
        connection.setAutoCommit(false);
        for (int version = applied; version < MIGRATIONS.length; version++) {
            statement.execute(MIGRATIONS[version]);
            statement.execute("INSERT INTO versions VALUES (" + version + ")");
            connection.commit();
        }
        connection.setAutoCommit(true);
        statement.execute("SELECT pg_advisory_unlock(4711)");
        return MIGRATIONS.length - applied;
    }

    static void lend(Connection connection) throws SQLException {
        connection.setAutoCommit(false);
        connection.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
        PreparedStatement book = connection.prepareStatement("INSERT INTO books (code, title) VALUES (?, ?)", new String[] {"id"});
        for (int number = 0; number < 8; number++) {
            book.setString(1, "978000000000" + number);
            book.setString(2, "Volume " + number);
            book.addBatch();
        }
        book.executeBatch();
        List<String> ids = column(book.getGeneratedKeys(), "id");
        // From its fifth run on, the driver prepares the statement on the server and uses binary values.
        PreparedStatement loan = connection.prepareStatement("INSERT INTO loans (book_id, reader, due) VALUES (?, ?, ?)");
        for (int number = 0; number < 8; number++) {
            loan.setLong(1, Long.parseLong(ids.get(number)));
            loan.setString(2, "reader " + number);
            loan.setObject(3, java.time.LocalDate.of(2030, 1, 1 + number));
            check(1, loan.executeUpdate());
        }
        fails(connection, "23505", "INSERT INTO loans (book_id, reader, due) SELECT min(id), 'late', current_date FROM books");
        fails(connection, "23503", "DELETE FROM books");
        fails(connection, "23514", "INSERT INTO books (code, title) VALUES ('none', 'Bad')");
        fails(connection, "428C9", "INSERT INTO books (id, title) VALUES (99, 'Bad')");
        connection.commit();
        Statement paged = connection.createStatement();
        paged.setFetchSize(3);
        check(8, column(paged.executeQuery("SELECT * FROM on_loan ORDER BY title"), "title").size());
        check(List.of("reader 0"), column(paged.executeQuery("SELECT loan->>'reader' AS r FROM audit ORDER BY id LIMIT 1"), "r"));
        CallableStatement count = connection.prepareCall("{? = call loans_of(?)}");
        count.registerOutParameter(1, Types.BIGINT);
        count.setString(2, "reader 3");
        count.execute();
        check(1L, count.getLong(1));
        connection.setAutoCommit(true);
    }

    static void reflect(DatabaseMetaData schema) throws SQLException {
        check(List.of("audit", "books", "loans", "versions"), column(schema.getTables(null, "public", "%", new String[] {"TABLE"}), "TABLE_NAME"));
        check(List.of("Books that were lent"), column(schema.getTables(null, "public", "loans", null), "REMARKS"));
        check(List.of("YES", "NO", "NO", "NO", "NO"), column(schema.getColumns(null, "public", "loans", "%"), "IS_AUTOINCREMENT"));
        check(List.of("id"), column(schema.getPrimaryKeys(null, "public", "books"), "COLUMN_NAME"));
        check(List.of("books"), column(schema.getImportedKeys(null, "public", "loans"), "PKTABLE_NAME"));
        check(Arrays.asList(null, "(returned IS NULL)"), column(schema.getIndexInfo(null, "public", "loans", true, false), "FILTER_CONDITION"));
        check(List.of("audit_loan", "loans_of"), column(schema.getFunctions(null, "public", "%"), "FUNCTION_NAME"));
    }

    static void fails(Connection connection, String state, String sql) throws SQLException {
        Savepoint before = connection.setSavepoint();
        String found = "success";
        try {
            connection.createStatement().execute(sql);
        } catch (SQLException error) {
            found = error.getSQLState();
        }
        check(state, found);
        connection.rollback(before);
    }

    static List<String> column(ResultSet rows, String name) throws SQLException {
        List<String> values = new ArrayList<>();
        while (rows.next()) values.add(rows.getString(name));
        return values;
    }

    static void check(Object expected, Object found) {
        if (!expected.equals(found)) throw new AssertionError("expected " + expected + ", found " + found);
    }
}
