import java.math.BigDecimal;
import java.sql.*;
import java.time.Instant;
import java.util.*;

/** Uses a node through PostgreSQL's JDBC driver, and fails at the first unexpected answer. The argument is the URL. */
public class Jdbc {
    public static void main(String[] args) throws Exception {
        TimeZone.setDefault(TimeZone.getTimeZone("America/New_York"));
        try (Connection connection = DriverManager.getConnection(args[0])) {
            expect(true, connection.isValid(60));
            batch(connection);
            prepared(connection);
            metadata(connection.getMetaData());
            cursor(connection);
        }
    }

    static final Timestamp AT = Timestamp.from(Instant.parse("2026-01-02T03:04:05.678Z"));

    static void batch(Connection connection) throws SQLException {
        connection.createStatement().execute("CREATE TABLE trips (id bigint, city text, at timestamptz, day date)");
        PreparedStatement insert = connection.prepareStatement("INSERT INTO trips VALUES (?, ?, ?, ?)");
        for (int id = 1; id <= 3; id++) {
            insert.setInt(1, id);
            insert.setString(2, id == 2 ? null : "K\u00f6ln");
            insert.setTimestamp(3, AT);
            insert.setDate(4, java.sql.Date.valueOf("2026-03-04"));
            insert.addBatch();
        }
        expect("[1, 1, 1]", Arrays.toString(insert.executeBatch()));
    }

    /** From its fifth use on, the driver names a statement and asks for binary values. */
    static void prepared(Connection connection) throws SQLException {
        PreparedStatement select = connection.prepareStatement("SELECT id, city, at, day, ?, ARRAY[id, 7], INTERVAL '1 day' FROM trips WHERE id = ANY(?) AND at = ?");
        for (int round = 0; round < 7; round++) {
            select.setBigDecimal(1, new BigDecimal("-12345.60"));
            select.setArray(2, connection.createArrayOf("int8", new Long[] {3L, 4L}));
            select.setTimestamp(3, AT);
            ResultSet row = select.executeQuery();
            expect(true, row.next());
            expect(List.of(3L, "K\u00f6ln", AT, "2026-03-04"), List.of(row.getObject(1), row.getObject(2), row.getObject(3), row.getDate(4).toString()));
            expect(new BigDecimal("-12345.60"), row.getObject(5));
            expect(List.of(3L, 7L), List.of((Long[]) row.getArray(6).getArray()));
            expect("interval", row.getMetaData().getColumnTypeName(7));
            expect(Types.OTHER, row.getMetaData().getColumnType(7));
            expect(false, row.next());
        }
    }

    static void metadata(DatabaseMetaData metadata) throws SQLException {
        expect(List.of("millstream"), column(metadata.getCatalogs(), "TABLE_CAT"));
        expect(List.of("information_schema", "pg_catalog", "public", "system"), column(metadata.getSchemas(), "TABLE_SCHEM"));
        expect(List.of("trips"), column(metadata.getTables(null, "public", "tr%", new String[] {"TABLE"}), "TABLE_NAME"));
        expect(List.of("int8", "text", "timestamptz", "date", "int4", "int8", "timestamptz", "text", "jsonb"),
            column(metadata.getColumns(null, "public", "trips", "%"), "TYPE_NAME"));
        expect(false, metadata.getPrimaryKeys(null, "public", "trips").next());
        metadata.getConnection().createStatement().execute("CREATE TABLE stops (place int, line text, PRIMARY KEY (line, place))");
        expect(List.of("line", "place"), column(metadata.getPrimaryKeys(null, "public", "stops"), "COLUMN_NAME"));
        expect(List.of("place", "line"), column(metadata.getBestRowIdentifier(null, "public", "stops", 0, false), "COLUMN_NAME"));
        expect(false, metadata.getImportedKeys(null, "public", "trips").next());
        expect(false, metadata.getIndexInfo(null, "public", "trips", false, false).next());
        metadata.getConnection().createStatement().execute("CREATE INDEX by_place ON stops (place DESC)");
        expect(List.of("line", "place", "place"), column(metadata.getIndexInfo(null, "public", "stops", false, false), "COLUMN_NAME"));
        expect(List.of("A", "A", "D"), column(metadata.getIndexInfo(null, "public", "stops", false, false), "ASC_OR_DESC"));
        expect(true, column(metadata.getTypeInfo(), "TYPE_NAME").contains("numeric"));
        expect(true, metadata.getSQLKeywords().contains("ilike"));
        expect(Connection.TRANSACTION_READ_COMMITTED, metadata.getConnection().getTransactionIsolation());
    }

    /** The first query never ends, so its rows can only come from a portal with a row limit. */
    static void cursor(Connection connection) throws SQLException {
        connection.setAutoCommit(false);
        Statement statement = connection.createStatement();
        statement.setFetchSize(7);
        ResultSet rows = statement.executeQuery("SELECT * FROM generate_series(1, 1000000000000)");
        for (long value = 1; value <= 30; value++) expect(value, rows.next() ? rows.getLong(1) : 0);
        expect(List.of("1", "2", "3"), column(connection.createStatement().executeQuery("SELECT id FROM trips ORDER BY id"), "id"));
        for (long value = 31; value <= 50; value++) expect(value, rows.next() ? rows.getLong(1) : 0);
        connection.commit();
    }

    static List<String> column(ResultSet rows, String name) throws SQLException {
        List<String> values = new ArrayList<>();
        while (rows.next()) values.add(rows.getString(name));
        return values;
    }

    static void expect(Object expected, Object found) {
        if (!expected.equals(found)) throw new AssertionError("expected " + expected + ", found " + found);
    }
}
