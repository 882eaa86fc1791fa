// Runs a Debezium connector whose properties are the arguments, as NAME=VALUE, until the standard
// input closes. Prints each record as a JSON array of topic, key and value.

import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Properties;

public class Embedded {
    public static void main(String[] arguments) throws Exception {
        var properties = new Properties();
        for (String argument : arguments) {
            String[] parts = argument.split("=", 2);
            properties.setProperty(parts[0], parts[1]);
        }
        var out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        var engine = DebeziumEngine.create(Json.class)
            .using(properties)
            .using((success, message, error) -> {
                System.err.println(message);
                Runtime.getRuntime().halt(1);
            })
            .notifying(record -> out.println(
                "[\"" + record.destination() + "\"," + record.key() + "," + record.value() + "]"))
            .build();
        new Thread(engine).start();
        System.in.read();
        Runtime.getRuntime().halt(0);
    }
}
