// Runs Flyway as an application embeds it, on the migrations in db/migration of the class path. The argument is a JDBC URL.
import org.flywaydb.core.Flyway;

public class Migrate {
    public static void main(String[] arguments) {
        Flyway.configure().dataSource(arguments[0], null, null).load().migrate();
    }
}
