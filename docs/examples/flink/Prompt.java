import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;

/**
 * A prompt for Flink's SQL gateway: Prompt URL [FILE...]. It runs the files, and then the statements of standard input, in
 * one session. A statement ends with a semicolon at the end of a line, and ${NAME} stands for an environment variable.
 */
public class Prompt {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private static final Map<String, String> CHANGES =
            Map.of("INSERT", "+I", "UPDATE_BEFORE", "-U", "UPDATE_AFTER", "+U", "DELETE", "-D");
    /** Comments, and the quoted texts in which a dash or a semicolon means nothing. */
    private static final Pattern QUOTED = Pattern.compile("'[^']*'|`[^`]*`|--[^\n]*|(?s:/\\*.*?\\*/)");
    private static final Pattern STATEMENT_SET = Pattern.compile("(?is)(EXECUTE|EXPLAIN)\\s+STATEMENT\\s+SET\\b.*");

    private static String gateway;
    private static String session;

    /** Where statements come from. A person can stop a query and survives an error; a script does neither. */
    private enum Mode { SETUP, SCRIPT, TERMINAL }

    private static class Refused extends Exception {
        Refused(String message) {
            super(message);
        }
    }

    public static void main(String[] arguments) throws Exception {
        gateway = arguments[0];
        try {
            session = "/v2/sessions/" + call("POST", "/v2/sessions", Map.of()).path("sessionHandle").asText();
            for (var file : List.of(arguments).subList(1, arguments.length)) {
                run(Files.newBufferedReader(Path.of(file)), Mode.SETUP);
            }
            var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
            run(input, Boolean.getBoolean("terminal") ? Mode.TERMINAL : Mode.SCRIPT);
        } catch (Refused | IOException error) {
            System.err.println("Error: " + (error instanceof Refused ? error.getMessage() : error));
            System.exit(1);
        }
    }

    private static void run(BufferedReader input, Mode mode) throws Exception {
        var statement = "";
        while (true) {
            if (mode == Mode.TERMINAL) {
                System.out.print(statement.isEmpty() ? "flink> " : "     > ");
                System.out.flush();
            }
            var line = input.readLine();
            if (line == null) {
                break;
            }
            statement += (statement.isEmpty() ? line.replaceFirst("^\uFEFF", "") : line) + "\n";
            var code = QUOTED.matcher(statement).replaceAll("").strip();
            if (code.matches("(?i)(exit|quit)\\s*;?")) {
                return;
            } else if (code.isEmpty() || code.equals(";")) {
                statement = "";
            } else if (isComplete(code)) {
                try {
                    execute(statement, input, mode);
                } catch (Refused error) {
                    if (mode != Mode.TERMINAL) {
                        throw error;
                    }
                    System.out.println("Error: " + error.getMessage());
                }
                statement = "";
            }
        }
        if (!statement.isEmpty()) {
            throw new Refused("the last statement lacks a semicolon or a closing quote, and was not run");
        }
    }

    private static boolean isComplete(String code) {
        if (code.contains("'") || code.contains("`") || code.contains("/*")) {
            return false;
        }
        return STATEMENT_SET.matcher(code).matches() ? code.matches("(?is).*;\\s*END\\s*;") : code.endsWith(";");
    }

    private static void execute(String statement, BufferedReader input, Mode mode) throws Exception {
        for (var variable : System.getenv().entrySet()) {
            statement = statement.replace("${" + variable.getKey() + "}", variable.getValue());
        }
        var started = call("POST", session + "/statements", Map.of("statement", statement));
        var operation = session + "/operations/" + started.path("operationHandle").asText();
        try {
            var next = operation + "/result/0?rowFormat=PLAIN_TEXT";
            var hasHead = false;
            while (!next.isEmpty()) {
                var page = call("GET", next, null);
                next = page.path("nextResultUri").asText("");
                var rows = page.path("results").path("data");
                if (!page.path("resultType").asText().equals("NOT_READY") && mode != Mode.SETUP) {
                    if (!hasHead) {
                        printHead(page, mode);
                        hasHead = true;
                    }
                    rows.forEach(row -> printRow(row, page.path("isQueryResult").asBoolean()));
                    if (mode == Mode.TERMINAL && page.path("isQueryResult").asBoolean() && input.ready()) {
                        // An empty line only stops the query. Other text also begins the next statement.
                        input.mark(1);
                        if (input.read() != '\n') {
                            input.reset();
                        }
                        System.out.println("Stopped the query.");
                        return;
                    }
                }
                if (rows.isEmpty() && !next.isEmpty()) {
                    Thread.sleep(100);
                }
            }
        } finally {
            // Ends the job of a query. That of an INSERT keeps running.
            call("DELETE", operation + "/close", null);
        }
    }

    private static void printHead(JsonNode page, Mode mode) {
        var isQuery = page.path("isQueryResult").asBoolean();
        if (isQuery && mode == Mode.TERMINAL) {
            System.out.println("Enter stops the query.");
        }
        if (page.path("resultKind").asText().equals("SUCCESS_WITH_CONTENT")) {
            var names = new ArrayList<String>();
            page.path("results").path("columns").forEach(column -> names.add(column.path("name").asText()));
            System.out.println((isQuery ? "   " : "") + printable(String.join(" | ", names)));
        }
    }

    private static void printRow(JsonNode row, boolean isQuery) {
        var fields = new ArrayList<String>();
        row.path("fields").forEach(field -> fields.add(field.asText()));
        var text = String.join(" | ", fields);
        // Plans and SHOW CREATE have several lines; a record must not pose as several rows.
        System.out.println(isQuery
                ? CHANGES.get(row.path("kind").asText()) + " " + printable(text).replace("\n", "\\n")
                : printable(text));
    }

    /** Keeps the text of records from controlling the terminal. */
    private static String printable(String text) {
        return text.replaceAll("[\\p{Cc}&&[^\n]]", "?");
    }

    private static JsonNode call(String method, String path, Object body) throws Exception {
        var content = body == null
                ? HttpRequest.BodyPublishers.noBody()
                : HttpRequest.BodyPublishers.ofByteArray(JSON.writeValueAsBytes(body));
        var request = HttpRequest.newBuilder(URI.create(gateway + path)).header("Content-Type", "application/json");
        var response = HTTP.send(request.method(method, content).build(), HttpResponse.BodyHandlers.ofByteArray());
        var answer = JSON.readTree(response.body());
        if (response.statusCode() == 200) {
            return answer;
        }
        // The gateway sends a stack trace, whose last cause says what is wrong.
        var errors = answer.path("errors");
        var causes = errors.path(errors.size() - 1).asText().split("\nCaused by: ");
        var cause = causes[causes.length - 1].split("\n\t")[0];
        throw new Refused(printable(cause.replaceFirst("^[\\w.$]+: ", "").strip()));
    }
}
