// Logins, and the form in which results are printed: values and classes of errors, without messages.

import java.io.Reader;
import java.nio.file.*;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.resource.*;

class Logins {
    static final Properties administrator = new Properties();
    static Admin root;

    static void open(String file) throws Exception {
        try (Reader reader = Files.newBufferedReader(Path.of(file))) {
            administrator.load(reader);
        }
        administrator.putAll(Map.of("default.api.timeout.ms", "15000", "request.timeout.ms", "15000",
            "max.block.ms", "15000", "retry.backoff.ms", "20", "enable.metrics.push", "false"));
        root = Admin.create(administrator);
    }

    static Properties login(String name, String password, String options) {
        Properties properties = new Properties();
        properties.putAll(administrator);
        properties.put("sasl.mechanism", "SCRAM-SHA-256");
        properties.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username=\""
            + name + "\" password=\"" + password + "\" " + options + ";");
        return properties;
    }

    static Properties login(String user) {
        return login(user, user + "-secret", "");
    }

    static UserScramCredentialUpsertion credential(String user, ScramMechanism mechanism, int iterations) {
        return new UserScramCredentialUpsertion(user, new ScramCredentialInfo(mechanism, iterations), user + "-secret");
    }

    static void createUser(String user) throws Exception {
        AdminCalls.get(root.alterUserScramCredentials(List.of(credential(user, ScramMechanism.SCRAM_SHA_256, 4096))).all());
        settle();
    }

    static AclBinding acl(String user, AclOperation operation, ResourceType type, String name, PatternType pattern) {
        return new AclBinding(new ResourcePattern(type, name, pattern),
            new AccessControlEntry("User:" + user, "*", operation, AclPermissionType.ALLOW));
    }

    // Kafka's controller answers before the broker knows a change. The broker applies changes in order, so it has all
    // earlier ones when it shows a later one.
    static void settle() throws Exception {
        AclBinding mark = acl("mark", AclOperation.READ, ResourceType.GROUP, "mark", PatternType.LITERAL);
        AdminCalls.get(root.createAcls(List.of(mark)).all());
        AdminCalls.waitFor("an ACL", () -> !AdminCalls.get(root.describeAcls(mark.toFilter()).values()).isEmpty());
        AdminCalls.get(root.deleteAcls(List.of(mark.toFilter())).all());
        AdminCalls.waitFor("its deletion", () -> AdminCalls.get(root.describeAcls(mark.toFilter()).values()).isEmpty());
    }

    static void tell(String name, AdminCalls.Call call) {
        System.out.println(name + "\t" + outcome(call).replaceAll("\\s+", " "));
    }

    static String outcome(AdminCalls.Call call) {
        try {
            Object result = call.make();
            result = result instanceof KafkaFuture<?> future ? AdminCalls.get(future) : result;
            return result == null ? "done" : String.valueOf(result);
        } catch (Exception failed) {
            Throwable cause = failed;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            return cause.getClass().getSimpleName();
        }
    }

    static List<String> sorted(Collection<?> values) {
        return values == null ? null : values.stream().map(String::valueOf).sorted().toList();
    }
}
