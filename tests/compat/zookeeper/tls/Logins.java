// Curator's part of run.sh. usage: Logins.java HOST:PORT, in the folder of the certificates

import java.util.Arrays;
import java.util.concurrent.Callable;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.client.ZKClientConfig;

public class Logins {
    static final byte[] DATA = {1, 2, 3};
    static String address;

    static CuratorFramework connect(String certificate, String password) {
        var config = new ZKClientConfig();
        config.setProperty("zookeeper.client.secure", "true");
        config.setProperty("zookeeper.clientCnxnSocket", "org.apache.zookeeper.ClientCnxnSocketNetty");
        config.setProperty("zookeeper.ssl.trustStore.location", "ca.pem");
        if (certificate != null) config.setProperty("zookeeper.ssl.keyStore.location", certificate);
        var builder = CuratorFrameworkFactory.builder().connectString(address).zkClientConfig(config)
            .connectionTimeoutMs(5000).ensembleTracker(false).retryPolicy(new RetryNTimes(0, 0));
        if (password != null) builder.authorization("digest", ("alice:" + password).getBytes());
        var client = builder.build();
        client.start();
        return client;
    }

    static void check(String name, boolean holds) {
        System.out.println((holds ? "passed" : "FAILED") + " Curator: " + name);
    }

    static boolean fails(Callable<?> action, Code... codes) throws Exception {
        try {
            action.call();
            return false;
        } catch (KeeperException error) {
            return Arrays.asList(codes).contains(error.code());
        }
    }

    static boolean owns(CuratorFramework client, String path, String scheme, String name) throws Exception {
        client.blockUntilConnected();
        client.create().withACL(ZooDefs.Ids.CREATOR_ALL_ACL).forPath(path, DATA);
        var isOwner = client.getACL().forPath(path).stream()
            .anyMatch(acl -> acl.getId().getScheme().equals(scheme) && acl.getId().getId().split(":")[0].equals(name));
        return isOwner && Arrays.equals(client.getData().forPath(path), DATA);
    }

    static boolean isRefused(String certificate, String password) throws Exception {
        try (var client = connect(certificate, password)) {
            return fails(() -> client.getChildren().forPath("/"),
                Code.AUTHFAILED, Code.CONNECTIONLOSS, Code.SESSIONCLOSEDREQUIRESASLAUTH);
        }
    }

    public static void main(String[] arguments) throws Exception {
        address = arguments[0];
        try (var x509 = connect("client.pem", null); var digest = connect(null, "secret")) {
            check("a certificate owns its node", owns(x509, "/curator-x509", "x509", "CN=client"));
            check("a password owns its node", owns(digest, "/curator-digest", "digest", "alice"));
            check("the certificate cannot read the other node", fails(() -> x509.getData().forPath("/curator-digest"), Code.NOAUTH));
            check("the password cannot read the other node", fails(() -> digest.getData().forPath("/curator-x509"), Code.NOAUTH));
        }
        check("a foreign certificate is refused", isRefused("stranger.pem", null));
        check("a wrong password is refused", isRefused(null, "wrong"));
        check("no login is refused", isRefused(null, null));
    }
}
