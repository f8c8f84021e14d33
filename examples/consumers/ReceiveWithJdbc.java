// Receives the events of a relay with the option "consumer", through JDBC.
//   java -cp postgresql.jar ReceiveWithJdbc.java 'jdbc:postgresql://HOST/DATABASE?user=ROLE' RELAY
// It exits when the connection is lost, so run it under a supervisor.

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;

public class ReceiveWithJdbc {
    record Event(UUID eventId, String eventType, String payload) {}

    private static volatile boolean stopping = false;

    /** What this writes through the connection happens exactly once. */
    static void handle(Connection connection, Event event) throws SQLException {
        try (var insert = connection.prepareStatement("INSERT INTO activity (event_id, event_type) VALUES (?, ?)")) {
            insert.setObject(1, event.eventId());
            insert.setString(2, event.eventType());
            insert.executeUpdate();
        }
    }

    static List<Event> receive(Connection connection, String relay) throws SQLException {
        List<Event> events = new ArrayList<>();
        try (var select = connection.prepareStatement("SELECT event_id, event_type, payload FROM outbox.receive(?, 50, '2 s')")) {
            select.setString(1, relay);
            for (var rows = select.executeQuery(); rows.next(); ) {
                events.add(new Event(rows.getObject(1, UUID.class), rows.getString(2), rows.getString(3)));
            }
        }
        return events;
    }

    static void acknowledge(Connection connection, String relay, List<UUID> handled, UUID failed, String error) throws SQLException {
        try (var call = connection.prepareStatement("SELECT outbox.ack_events(?, ?, ?, ?)")) {
            call.setString(1, relay);
            call.setArray(2, connection.createArrayOf("uuid", handled.toArray()));
            call.setObject(3, failed);
            call.setString(4, error);
            call.execute();
        }
    }

    static void receiveBatch(Connection connection, String relay) throws SQLException {
        // Otherwise a deferred constraint fails the commit, where no event can be blamed.
        try (var statement = connection.createStatement()) {
            statement.execute("SET CONSTRAINTS ALL IMMEDIATE");
        }
        List<UUID> handled = new ArrayList<>();
        for (Event event : receive(connection, relay)) {
            Savepoint savepoint = connection.setSavepoint();
            try {
                handle(connection, event);
                connection.releaseSavepoint(savepoint);
                handled.add(event.eventId());
            } catch (SQLException | RuntimeException error) {
                connection.rollback(savepoint);
                acknowledge(connection, relay, handled, event.eventId(), error.toString());
                return;
            }
        }
        acknowledge(connection, relay, handled, null, null);
    }

    public static void main(String[] args) throws SQLException {
        var stopped = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopping = true;
            stopped.join();
        }));
        try (Connection connection = DriverManager.getConnection(args[0])) {
            connection.setAutoCommit(false);
            while (!stopping) {
                receiveBatch(connection, args[1]);
                connection.commit();
            }
        } finally {
            stopped.complete(null);
        }
    }
}
