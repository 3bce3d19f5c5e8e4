import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;

/**
 * A prompt for Flink's SQL gateway: Prompt GATEWAY_URL CLUSTER_URL [FILE...]. It runs the files, and then the statements of
 * standard input, in one session. A statement ends with a semicolon at the end of a line, and ${NAME} stands for an
 * environment variable.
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
    private static String cluster;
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
        cluster = arguments[1];
        try {
            var opened = call("POST", gateway + "/v2/sessions", Map.of());
            session = gateway + "/v2/sessions/" + opened.path("sessionHandle").asText();
            for (var file : List.of(arguments).subList(2, arguments.length)) {
                run(new Lines(Files.newInputStream(Path.of(file))), Mode.SETUP);
            }
            run(new Lines(System.in), Boolean.getBoolean("terminal") ? Mode.TERMINAL : Mode.SCRIPT);
        } catch (Refused | IOException error) {
            System.err.println("Error: " + (error instanceof Refused ? error.getMessage() : error));
            System.exit(1);
        }
    }

    private static void run(Lines input, Mode mode) throws Exception {
        var statement = "";
        while (true) {
            if (mode == Mode.TERMINAL && input.waiting() == 0) {
                System.out.print(statement.isEmpty() ? "flink> " : "     > ");
                System.out.flush();
            }
            var line = input.next();
            if (line == null) {
                break;
            } else if (line.contains("\0")) {
                throw new Refused("the text has a null character, as in UTF-16; save it as UTF-8");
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

    private static void execute(String statement, Lines input, Mode mode) throws Exception {
        for (var variable : System.getenv().entrySet()) {
            statement = statement.replace("${" + variable.getKey() + "}", variable.getValue());
        }
        var started = call("POST", session + "/statements", Map.of("statement", statement));
        var operation = session + "/operations/" + started.path("operationHandle").asText();
        try {
            var next = operation + "/result/0?rowFormat=PLAIN_TEXT";
            var hasHead = false;
            var pasted = 0;
            while (!next.isEmpty()) {
                var page = call("GET", next, null);
                next = page.hasNonNull("nextResultUri") ? gateway + page.path("nextResultUri").asText() : "";
                var rows = page.path("results").path("data");
                if (!page.path("resultType").asText().equals("NOT_READY") && mode != Mode.SETUP) {
                    var isQuery = page.path("isQueryResult").asBoolean();
                    if (!hasHead) {
                        pasted = input.waiting();
                        printHead(page, mode);
                        hasHead = true;
                        if (mode == Mode.TERMINAL && !isQuery && page.hasNonNull("jobID")) {
                            watch(page.path("jobID").asText());
                        }
                    }
                    rows.forEach(row -> printRow(row, isQuery));
                    if (System.out.checkError()) {
                        throw new Refused("the output is closed");
                    }
                    if (mode == Mode.TERMINAL && isQuery && input.interrupts(pasted)) {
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

    /** Says why a job has failed, whenever it does. The gateway knows only that it has. */
    private static void watch(String job) {
        var watcher = new Thread(() -> {
            try {
                JsonNode result;
                do {
                    Thread.sleep(500);
                    result = call("GET", cluster + "/jobs/" + job + "/execution-result", null).path("job-execution-result");
                } while (result.isMissingNode());
                if (result.path("application-status").asText().equals("FAILED")) {
                    var trace = result.path("failure-cause").path("stack-trace").asText();
                    System.out.println("\nJob " + job + " has failed: " + lastCause(trace));
                }
            } catch (Exception error) {
                System.out.println("\nCannot tell how job " + job + " is doing: " + error);
            }
        });
        watcher.setDaemon(true);
        watcher.start();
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
        return text.replaceAll("[\\p{Cc}\\u202A-\\u202E\\u2066-\\u2069&&[^\n]]", "?");
    }

    private static JsonNode call(String method, String url, Object body) throws Exception {
        var content = body == null
                ? HttpRequest.BodyPublishers.noBody()
                : HttpRequest.BodyPublishers.ofByteArray(JSON.writeValueAsBytes(body));
        var request = HttpRequest.newBuilder(URI.create(url)).header("Content-Type", "application/json");
        var response = HTTP.send(request.method(method, content).build(), HttpResponse.BodyHandlers.ofByteArray());
        var answer = JSON.readTree(response.body());
        if (response.statusCode() == 200) {
            return answer;
        }
        var errors = answer.path("errors");
        throw new Refused(lastCause(errors.path(errors.size() - 1).asText()));
    }

    /** What a stack trace says is wrong, without the parser's list of all keywords. */
    private static String lastCause(String trace) {
        var causes = trace.split("\nCaused by: ");
        var cause = causes[causes.length - 1].split("\n\t|\nWas expecting|\n+End of exception")[0];
        return printable(cause.replaceFirst("^[\\w.$]+: ", "").strip());
    }
}
