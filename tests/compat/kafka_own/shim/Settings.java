package shim;

import java.net.InetSocketAddress;
import java.util.*;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import javax.security.auth.login.Configuration;
import kafka.server.BrokerServer;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import scala.jdk.javaapi.CollectionConverters;

/** The configuration that a test gives Kafka's broker, as a file for Ottla's. */
final class Settings {
    private static final String PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule";
    private static final Pattern OF_ONE_NODE = Pattern.compile(".*listener.*|(node|broker)\\.id|log\\.dirs?|(ssl|sasl|security)\\..*");
    private static final Pattern OF_KRAFT = Pattern.compile("process\\.roles|controller\\.(quorum|listener)\\..*|metadata\\.log\\.dir");
    private static final Pattern UNLISTED = Pattern.compile("listener\\.name\\..*|super\\.users|allow\\.everyone.*|config\\.providers.*");
    private static final Pattern OF_CLASSES = Pattern.compile(".*(\\.class|\\.class\\.name|assignors|reporters)");
    private static final Pattern OF_TESTS = Pattern.compile(".*(Test|Mock|Custom|Plugin|\\$|clients\\.|Tiered).*");
    private static final String BUILDER = "principal.builder.class";
    /** A builder that does what mapping rules can say too. */
    private static final String BY_SUBJECT = "kafka.api.SslEndToEndAuthorizationTest$TestPrincipalBuilder";
    private static final String BY_SUBJECT_RULES = "RULE:^O=A server,CN=.*$/server/,RULE:^O=A .*,CN=super-user$/server/,DEFAULT";

    final Properties file = new Properties();
    /** Where the test's clients connect, by listener. */
    final Map<String, Integer> ports = new LinkedHashMap<>();
    final List<Relay> relays = new ArrayList<>();
    /** For the shim's own questions. */
    final Wire wire;

    private final Map<String, Integer> boundPorts = new LinkedHashMap<>();
    private final Map<String, SecurityProtocol> protocols = new LinkedHashMap<>();
    private final String password = UUID.randomUUID().toString();

    Settings(BrokerServer server, KafkaConfig controller, Cluster cluster) throws Exception {
        KafkaConfig config = server.config();
        // Kafka's controller decides some things, such as the defaults of topics. In Ottla a broker does.
        controller.originals().forEach((key, value) -> {
            if (!OF_ONE_NODE.matcher(key).matches()) take(key, value);
        });
        config.originals().forEach(this::take);
        file.put("coordinator.connect", cluster.coordinators.addresses());
        file.put("http.listen", "127.0.0.1:" + Processes.freePort());

        for (var listener : CollectionConverters.asJava(config.listeners())) {
            String name = listener.listener();
            if (config.controllerListenerNames().contains(name)) continue;
            // The test kit has reserved the port, and hands out the same one after a restart.
            try (var reserved = server.sharedServer().socketFactory().openServerSocket(name, new InetSocketAddress("127.0.0.1", listener.port()), 1, -1)) {
                int port = reserved.socket().getLocalPort();
                // Once it is closed, the test next door might get it. So one of ours stands for it.
                String place = config.brokerId() + " " + name + " " + port;
                ports.put(name, listener.port() != 0 ? port : cluster.ports.computeIfAbsent(place, key -> Processes.freePort()));
            }
            boundPorts.put(name, ports.get(name));
            protocols.put(name, listener.securityProtocol());
            if (listener.securityProtocol().name.startsWith("SASL")) takePlainUsers(name);
        }
        if (file.remove(BUILDER, BY_SUBJECT)) file.put("ssl.principal.mapping.rules", BY_SUBJECT_RULES);
        if (ports.keySet().stream().anyMatch(listener -> OF_TESTS.matcher(builderOf(listener)).matches())) relay();
        String first = ports.keySet().iterator().next();
        if (protocols.get(first) == SecurityProtocol.PLAINTEXT && !hasAuthorizer()) {
            wire = new Wire(ports.get(first), null);
        } else {
            wire = new Wire(Processes.freePort(), password);
            ports.put("SHIM", wire.port());
            listenWithPlain("SHIM", wire.port(), Set.of(Wire.USER));
            file.merge("super.users", "User:" + Wire.USER, (others, shim) -> others + ";" + shim);
        }
        file.put("listeners", join(boundPorts, "://localhost:"));
        file.put("advertised.listeners", join(ports, "://localhost:"));
        file.put("listener.security.protocol.map", join(protocols, ":"));
    }

    int firstPort() {
        return ports.values().iterator().next();
    }

    private String builderOf(String listener) {
        return file.getProperty("listener.name." + listener.toLowerCase(Locale.ROOT) + "." + BUILDER, file.getProperty(BUILDER, ""));
    }

    /** Puts a {@link Relay} before each listener. Brokers reach each other directly. */
    private void relay() throws Exception {
        if (protocols.values().stream().anyMatch(it -> it != SecurityProtocol.PLAINTEXT)) throw Notes.needs("a Java plug-in, " + BUILDER);
        for (var listener : ports.entrySet()) {
            var builder = (KafkaPrincipalBuilder) Class.forName(builderOf(listener.getKey())).getConstructor().newInstance();
            Wire hidden = new Wire(Processes.freePort(), password);
            Relay relay = new Relay(listener.getKey(), listener.getValue(), builder, hidden);
            relays.add(relay);
            listenWithPlain(listener.getKey(), hidden.port(), relay.users());
        }
        file.keySet().removeIf(key -> key.toString().endsWith(BUILDER));
        file.remove("security.inter.broker.protocol");
        file.put("inter.broker.listener.name", "SHIM");
    }

    private void listenWithPlain(String listener, int port, Set<String> users) {
        boundPorts.put(listener, port);
        protocols.put(listener, SecurityProtocol.SASL_PLAINTEXT);
        String prefix = "listener.name." + listener.toLowerCase(Locale.ROOT);
        String accounts = users.stream().map(user -> " user_" + user + "=\"" + password + "\"").collect(Collectors.joining());
        file.put(prefix + ".sasl.enabled.mechanisms", "PLAIN");
        file.put(prefix + ".plain.sasl.jaas.config", PLAIN + " required" + accounts + ";");
    }

    boolean hasAuthorizer() {
        return !file.getProperty("authorizer.class.name", "").isEmpty();
    }

    private void take(String key, Object value) {
        if (value == null || OF_KRAFT.matcher(key).matches()) return;
        String text = text(value);
        boolean isPlugIn = OF_CLASSES.matcher(key).matches() && OF_TESTS.matcher(text).matches();
        if (isPlugIn && !key.endsWith(BUILDER)) throw Notes.needs("a Java plug-in, " + key);
        if (key.equals("remote.log.storage.system.enable") && text.equals("true")) throw Notes.needs("tiered storage");
        // Kafka ignores other keys, and Ottla would refuse them.
        if (KafkaConfig.configDef().names().contains(key) || UNLISTED.matcher(key).matches()) file.put(key, text);
    }

    private void takePlainUsers(String listener) {
        var logins = Configuration.getConfiguration().getAppConfigurationEntry("KafkaServer");
        if (logins == null) return;
        for (var login : logins) {
            if (!login.getLoginModuleName().equals(PLAIN)) continue;
            StringBuilder line = new StringBuilder(PLAIN + " required");
            login.getOptions().forEach((key, value) -> line.append(" " + key + "=\"" + value + "\""));
            file.putIfAbsent("listener.name." + listener.toLowerCase(Locale.ROOT) + ".plain.sasl.jaas.config", line + ";");
        }
    }

    private static String text(Object value) {
        if (value instanceof Password password) return password.value();
        if (value instanceof Class<?> type) return type.getName();
        if (value instanceof Collection<?> items) return items.stream().map(Settings::text).collect(Collectors.joining(","));
        return value.toString();
    }

    private static String join(Map<String, ?> map, String between) {
        return map.entrySet().stream().map(entry -> entry.getKey() + between + entry.getValue()).collect(Collectors.joining(","));
    }
}
