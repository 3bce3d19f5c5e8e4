import java.util.List;
import java.util.Map;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.runtime.minicluster.MiniCluster;
import org.apache.flink.runtime.minicluster.MiniClusterConfiguration;
import org.apache.flink.table.gateway.rest.SqlGatewayRestEndpoint;
import org.apache.flink.table.gateway.service.SqlGatewayServiceImpl;
import org.apache.flink.table.gateway.service.context.DefaultContext;
import org.apache.flink.table.gateway.service.session.SessionManager;

/**
 * Runs Flink's SQL gateway and a small Flink cluster in this process, both on the loopback address: neither asks for a
 * login. The argument is the gateway's port, or 0 for a free one. Prints the URLs of both when they are ready.
 */
public class Gateway {
    private static final String LOOPBACK = "127.0.0.1";
    /** By default Flink lets every page in a browser read its answers. No page has this origin. */
    private static final String ORIGIN_KEY = "web.access-control-allow-origin", ORIGIN = "none";
    /** Each running query or INSERT takes one slot. */
    private static final int SLOTS = 8;

    public static void main(String[] arguments) {
        try {
            serve(arguments[0]);
        } catch (Exception error) {
            error.printStackTrace();
            // The cluster's threads would keep the process alive.
            System.exit(1);
        }
    }

    private static void serve(String port) throws Exception {
        var ofCluster = Configuration.fromMap(Map.of(
                "rest.address", LOOPBACK,
                "rest.bind-address", LOOPBACK,
                "rest.bind-port", "0",
                ORIGIN_KEY, ORIGIN,
                "web.submit.enable", "false",
                "jobmanager.bind-host", LOOPBACK,
                "taskmanager.bind-host", LOOPBACK));
        var cluster = new MiniCluster(new MiniClusterConfiguration.Builder()
                .setConfiguration(ofCluster)
                .setNumSlotsPerTaskManager(SLOTS)
                .build());
        cluster.start();
        var clusterUrl = cluster.getRestAddress().get();

        var ofSessions = Configuration.fromMap(Map.of(
                "execution.target", "remote",
                "rest.address", LOOPBACK,
                "rest.port", String.valueOf(clusterUrl.getPort()),
                "parallelism.default", "1",
                // With checkpoints, a job that fails would otherwise start again for ever, and nobody would hear of it.
                "restart-strategy.type", "none",
                // Jobs end with a script, so it has to wait for each.
                "table.dml-sync", String.valueOf(!Boolean.getBoolean("terminal")),
                // By default a session and its tables are dropped after ten minutes without a request.
                "sql-gateway.session.idle-timeout", "0 s"));
        var sessions = SessionManager.create(new DefaultContext(ofSessions, List.of()));
        sessions.start();

        var address = Map.of(
                "rest.address", LOOPBACK, "rest.bind-address", LOOPBACK, "rest.bind-port", port, ORIGIN_KEY, ORIGIN);
        var endpoint = new SqlGatewayRestEndpoint(Configuration.fromMap(address), new SqlGatewayServiceImpl(sessions));
        endpoint.start();
        System.out.println(endpoint.getRestBaseUrl() + " " + clusterUrl);
        // Nobody reads further, so what the connector "print" writes goes to the log.
        System.setOut(System.err);
        Thread.currentThread().join();
    }
}
