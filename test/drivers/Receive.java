// A client for e2e/consumers/receive_drivers.py: Receive URL QUERY READING ACKNOWLEDGEMENT

import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.ArrayList;

public class Receive {
    public static void main(String[] args) throws SQLException {
        try (var connection = DriverManager.getConnection(args[0]);
             var select = connection.prepareStatement(args[1]);
             var acknowledge = connection.prepareStatement(args[3].replace("$1", "?"))) {
            connection.setAutoCommit(false);
            boolean isCursor = args[2].equals("cursor");
            select.setFetchSize(isCursor ? 5 : 0);
            select.setMaxRows(args[2].equals("row limit") ? 5 : 0);
            while (true) {
                var ids = new ArrayList<Object>();
                try (var rows = select.executeQuery()) {
                    while ((!isCursor || ids.size() < 5) && rows.next()) {
                        ids.add(rows.getObject(1));
                    }
                }
                acknowledge.setArray(1, connection.createArrayOf("uuid", ids.toArray()));
                acknowledge.execute();
                connection.commit();
            }
        }
    }
}
