import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;

/**
 * Runs SQL files in a Flink inside this process, with all their INSERTs as one job. A statement ends with a semicolon at
 * the end of a line, and ${NAME} stands for an environment variable.
 */
public class RunSql {
    private static final Pattern VARIABLE = Pattern.compile("\\$\\{(\\w+)}");
    private static final Pattern SET = Pattern.compile("SET '(.+)' = '(.*)'");

    public static void main(String[] files) throws Exception {
        var config = new Configuration();
        config.setString("rest.bind-address", "127.0.0.1");
        config.setString("jobmanager.bind-host", "127.0.0.1");
        config.setString("taskmanager.bind-host", "127.0.0.1");
        var flink = TableEnvironment.create(config);
        var inserts = flink.createStatementSet();
        for (var file : files) {
            var text = Files.readString(Path.of(file)).replaceAll("(?m)^\\s*--.*$", "");
            for (var part : VARIABLE.matcher(text).replaceAll(RunSql::variable).split("(?m);\\s*$")) {
                var statement = part.strip();
                var set = SET.matcher(statement);
                if (set.matches()) {
                    flink.getConfig().set(set.group(1), set.group(2));
                } else if (statement.regionMatches(true, 0, "INSERT", 0, 6)) {
                    inserts.addInsertSql(statement);
                } else if (!statement.isEmpty()) {
                    flink.executeSql(statement);
                }
            }
        }
        inserts.execute().await();
    }

    private static String variable(MatchResult match) {
        var name = match.group(1);
        return Matcher.quoteReplacement(Objects.requireNonNull(System.getenv(name), name + " is not set"));
    }
}
