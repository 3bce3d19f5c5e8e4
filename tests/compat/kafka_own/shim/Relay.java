package shim;

import java.io.Closeable;
import java.io.IOException;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Set;
import java.util.TreeSet;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;

/**
 * Stands for a PLAINTEXT listener whose clients a test names with a `principal.builder.class`, which Ottla cannot load. For each
 * connection, the relay asks the builder, logs in to the broker under that name, and then copies bytes in both directions.
 */
final class Relay implements Closeable {
    private interface Work {
        void run() throws IOException;
    }

    private final String listener;
    private final KafkaPrincipalBuilder builder;
    private final Wire broker;
    private final ServerSocket socket;

    Relay(String listener, int port, KafkaPrincipalBuilder builder, Wire broker) throws IOException {
        this.listener = listener;
        this.builder = builder;
        this.broker = broker;
        socket = new ServerSocket(port, 128, InetAddress.getLoopbackAddress());
        background(() -> {
            while (true) {
                Socket client = socket.accept();
                String user = user();
                background(() -> serve(client, user));
            }
        });
    }

    /** The names that the builder may give: its present answer, and the constants of the test that declares it. */
    Set<String> users() throws ReflectiveOperationException {
        Set<String> users = new TreeSet<>(Set.of(user()));
        String name = builder.getClass().getName(), outer = name.substring(0, name.lastIndexOf('$'));
        // Scala keeps constants in a companion class.
        for (Field field : Class.forName(outer + (name.startsWith("kafka.") ? "$" : "")).getDeclaredFields()) {
            field.setAccessible(true);
            if (Modifier.isStatic(field.getModifiers()) && field.get(null) instanceof KafkaPrincipal principal) users.add(nameOf(principal));
        }
        return users;
    }

    private String user() {
        return nameOf(builder.build(new PlaintextAuthenticationContext(socket.getInetAddress(), listener)));
    }

    private static String nameOf(KafkaPrincipal principal) {
        if (!principal.getPrincipalType().equals(KafkaPrincipal.USER_TYPE)) throw Notes.needs("a Java plug-in, principal.builder.class");
        return principal.getName();
    }

    private void serve(Socket client, String user) throws IOException {
        try (client; Socket server = broker.connect(user)) {
            client.setTcpNoDelay(true);
            server.setSoTimeout(0);
            background(() -> {
                try {
                    client.getInputStream().transferTo(server.getOutputStream());
                } finally {
                    server.shutdownOutput();
                }
            });
            server.getInputStream().transferTo(client.getOutputStream());
        }
    }

    private static void background(Work work) {
        Thread thread = new Thread(() -> {
            try {
                work.run();
            } catch (IOException closed) {
                // One side has gone, and the other sees that.
            }
        }, "relay");
        thread.setDaemon(true);
        thread.start();
    }

    @Override
    public void close() throws IOException {
        socket.close();
    }
}
