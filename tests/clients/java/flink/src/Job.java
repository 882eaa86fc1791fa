import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableEnvironment;

/** Job FILE: runs a script of Flink's SQL client in a cluster inside this process, until it is killed. */
public final class Job {
    static final Pattern SET = Pattern.compile("SET '(.*)' = '(.*)'");

    public static void main(String[] args) throws Exception {
        Configuration config = new Configuration();
        List<String> statements = new ArrayList<>();
        for (String statement : Files.readString(Path.of(args[0])).strip().split(";")) {
            Matcher set = SET.matcher(statement.strip());
            if (set.matches()) config.setString(set.group(1), set.group(2));
            else statements.add(statement);
        }
        TableEnvironment tables = TableEnvironment.create(EnvironmentSettings.newInstance().withConfiguration(config).build());
        for (String statement : statements) tables.executeSql(statement).await();
    }
}
