package shim;

import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.TreeSet;
import kafka.server.ControllerServer;
import kafka.server.KafkaConfig;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.common.metadata.FeatureLevelRecord;
import org.apache.kafka.common.metadata.UserScramCredentialRecord;

/** An ensemble with one member for each of a test's controllers. */
final class Coordinators {
    private record Member(int id, int peerPort, int clientPort) {}

    private final Processes processes;
    private final Map<Integer, Member> members = new TreeMap<>();
    private final Map<Integer, Process> running = new HashMap<>();

    Coordinators(Processes processes) {
        this.processes = processes;
    }

    synchronized String addresses() {
        StringJoiner addresses = new StringJoiner(",");
        members.values().forEach(member -> addresses.add("127.0.0.1:" + member.clientPort));
        return addresses.toString();
    }

    /** The first controller starts all members, since it needs a majority to write what the test has formatted. */
    synchronized void start(ControllerServer server) throws Exception {
        if (members.isEmpty()) {
            plan(server.config());
            for (int controller : members.keySet()) launch(controller);
            format(server);
        }
        int controller = server.config().nodeId();
        if (!running.containsKey(controller)) launch(controller);
        server.socketServerFirstBoundPortFuture().complete(members.get(controller).clientPort);
    }

    synchronized void stop(ControllerServer server) throws Exception {
        Process process = running.remove(server.config().nodeId());
        if (process != null) process.destroyForcibly().waitFor();
    }

    private void plan(KafkaConfig config) {
        Set<Integer> ids = new TreeSet<>(Set.of(config.nodeId()));
        config.quorumConfig().voters().forEach(voter -> ids.add(Integer.valueOf(voter.split("@")[0])));
        ids.forEach(id -> members.put(id, new Member(id, Processes.freePort(), Processes.freePort())));
    }

    private void launch(int controller) throws Exception {
        StringJoiner all = new StringJoiner(",");
        members.values().forEach(it -> all.add("%d=127.0.0.1:%d;127.0.0.1:%d".formatted(it.id, it.peerPort, it.clientPort)));
        Member member = members.get(controller);
        String name = "coordinator-" + member.id;
        running.put(controller, processes.serve(name, "coordinator", "serve", "--id", "" + member.id, "--members", all.toString(),
            "--dir", processes.folder.resolve(name).toString(), "--listen", "127.0.0.1:" + member.clientPort));
    }

    /** Writes the cluster's ID and its first SCRAM users. Feature levels follow once there is a broker to ask. */
    private void format(ControllerServer server) throws Exception {
        create("/cluster/id", "{\"version\":\"1\",\"id\":\"" + server.clusterId() + "\"}");
        Map<String, StringJoiner> users = new TreeMap<>();
        for (var record : server.bootstrapMetadata().records()) {
            if (record.message() instanceof UserScramCredentialRecord user) {
                users.computeIfAbsent(user.name(), name -> new StringJoiner(",")).add(credential(user));
            } else if (!(record.message() instanceof FeatureLevelRecord)) {
                throw Notes.needs("a metadata log with " + record.message().getClass().getSimpleName());
            }
        }
        for (var user : users.entrySet()) create("/config/users/" + user.getKey(), "{\"version\":1,\"config\":{" + user.getValue() + "}}");
    }

    private static String credential(UserScramCredentialRecord user) {
        Base64.Encoder base64 = Base64.getEncoder();
        return "\"%s\":\"salt=%s,stored_key=%s,server_key=%s,iterations=%d\"".formatted(ScramMechanism.fromType(user.mechanism()).mechanismName(),
            base64.encodeToString(user.salt()), base64.encodeToString(user.storedKey()), base64.encodeToString(user.serverKey()), user.iterations());
    }

    private void create(String path, String json) throws Exception {
        processes.run("coordinator", "--coordinators", addresses(), "create", "-p", path, json);
    }
}
