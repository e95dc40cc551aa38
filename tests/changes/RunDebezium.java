import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.Properties;

/** Runs Debezium's embedded engine with the arguments `name=value`, and prints each event. SIGTERM stops it cleanly. */
public class RunDebezium {
    public static void main(String[] arguments) {
        var properties = new Properties();
        for (String argument : arguments) {
            String[] parts = argument.split("=", 2);
            properties.setProperty(parts[0], parts[1]);
        }
        var engine = DebeziumEngine.create(Json.class).using(properties)
            .notifying(event -> System.out.println("event " + event.destination() + " " + event.value()))
            .using((succeeded, message, error) -> {
                if (!succeeded) {
                    System.out.println(message);
                    error.printStackTrace();
                    Runtime.getRuntime().halt(1);
                }
            })
            .build();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            try {
                engine.close();
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }));
        engine.run();
    }
}
