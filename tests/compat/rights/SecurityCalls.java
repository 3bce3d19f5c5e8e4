// The calls for ACLs, SCRAM users and delegation tokens, and their effect on logins and rights.

import static org.apache.kafka.common.acl.AclOperation.*;
import static org.apache.kafka.clients.admin.ScramMechanism.*;

import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.token.delegation.*;

class SecurityCalls extends Logins {
    static void change(String name, AdminCalls.Call call) throws Exception {
        tell(name, call);
        settle();
    }

    static AclBinding onTopic(String name, PatternType pattern, String principal, String host, AclPermissionType permission) {
        return new AclBinding(new ResourcePattern(ResourceType.TOPIC, name, pattern),
            new AccessControlEntry(principal, host, DESCRIBE, permission));
    }

    static void acls() throws Exception {
        AclPermissionType allow = AclPermissionType.ALLOW;
        AdminCalls.get(root.createTopics(List.of(new NewTopic("acl-topic", 1, (short) 1))).all());
        // Each ACL stays while the next ones are added.
        Map<String, AclBinding> acls = new LinkedHashMap<>();
        acls.put("another host", onTopic("acl-topic", PatternType.LITERAL, "User:none", "192.0.2.1", allow));
        acls.put("another range", onTopic("acl-topic", PatternType.LITERAL, "User:none", "192.0.2.0/24", allow));
        acls.put("another type of principal", onTopic("acl-topic", PatternType.LITERAL, "Group:none", "*", allow));
        acls.put("a star as prefix", onTopic("*", PatternType.PREFIXED, "User:none", "*", allow));
        acls.put("its range", onTopic("acl-", PatternType.PREFIXED, "User:none", "127.0.0.0/8", allow));
        acls.put("the same again", acls.get("its range"));
        acls.put("deny everyone", onTopic("acl-topic", PatternType.LITERAL, "User:*", "127.0.0.1", AclPermissionType.DENY));
        acls.put("a wildcard", onTopic("*", PatternType.LITERAL, "User:none", "*", allow));
        try (Admin none = Admin.create(login("none"))) {
            AdminCalls.Call effect = () -> AdminCalls.get(none.describeTopics(List.of("acl-topic")).allTopicNames()).keySet();
            for (var acl : acls.entrySet()) {
                change("createAcls, " + acl.getKey(), () -> root.createAcls(List.of(acl.getValue())).all());
                tell("createAcls, " + acl.getKey() + ": effect", effect);
            }
            for (PatternType pattern : List.of(PatternType.ANY, PatternType.MATCH, PatternType.LITERAL, PatternType.PREFIXED)) {
                tell("describeAcls, " + pattern, () -> sorted(AdminCalls.get(root.describeAcls(new AclBindingFilter(
                    new ResourcePatternFilter(ResourceType.TOPIC, "acl-topic", pattern), AccessControlEntryFilter.ANY)).values())));
            }
            AclBindingFilter denials = new AclBindingFilter(ResourcePatternFilter.ANY,
                new AccessControlEntryFilter(null, null, ANY, AclPermissionType.DENY));
            change("deleteAcls, denials", () -> root.deleteAcls(List.of(denials)).all());
            tell("deleteAcls, denials: effect", effect);
            tell("deleteAcls, no match", () -> root.deleteAcls(List.of(denials)).all());
            change("deleteAcls, of a user", () -> sorted(AdminCalls.get(root.deleteAcls(List.of(new AclBindingFilter(
                ResourcePatternFilter.ANY, new AccessControlEntryFilter("User:none", null, ANY, AclPermissionType.ANY)))).all())));
            tell("deleteAcls, of a user: effect", effect);
        }
        new TreeMap<>(Map.of("no name", onTopic("", PatternType.LITERAL, "User:x", "*", allow),
            "no type of principal", onTopic("x", PatternType.LITERAL, "x", "*", allow),
            "invalid range", onTopic("x", PatternType.LITERAL, "User:x", "192.0.2.0/99", allow),
            "another cluster", acl("x", ALTER, ResourceType.CLUSTER, "x", PatternType.LITERAL)))
            .forEach((name, acl) -> tell("createAcls, " + name, () -> root.createAcls(List.of(acl)).all()));
    }

    static Object topicsOf(Properties login) throws Exception {
        try (Admin admin = Admin.create(login)) {
            return sorted(AdminCalls.get(admin.listTopics().names()));
        }
    }

    static void alter(String name, UserScramCredentialAlteration... changes) throws Exception {
        change("alterUserScramCredentials, " + name, () -> root.alterUserScramCredentials(List.of(changes)).all());
    }

    static void describe(String name, String... users) {
        tell("describeUserScramCredentials, " + name, () -> sorted(AdminCalls.get(
            root.describeUserScramCredentials(List.of(users)).description(users[0])).credentialInfos()));
    }

    static void users() throws Exception {
        alter("new", credential("eve", SCRAM_SHA_256, 4096));
        alter("second mechanism", credential("eve", SCRAM_SHA_512, 8192));
        alter("too few iterations", credential("eve", SCRAM_SHA_256, 4095));
        alter("too many iterations", credential("eve", SCRAM_SHA_256, 16385));
        alter("no name", credential("", SCRAM_SHA_256, 4096));
        alter("twice", credential("eve", SCRAM_SHA_256, 4096), credential("eve", SCRAM_SHA_256, 4097));
        alter("both mechanisms", credential("bob", SCRAM_SHA_256, 4096), credential("bob", SCRAM_SHA_512, 4096));
        alter("set and delete", credential("eve", SCRAM_SHA_256, 4096), new UserScramCredentialDeletion("eve", SCRAM_SHA_512));
        alter("delete nobody", new UserScramCredentialDeletion("nobody", SCRAM_SHA_256));
        alter("odd name", credential("a=b,c/d e", SCRAM_SHA_256, 4096));
        describe("one", "eve");
        describe("nobody", "nobody");
        describe("twice", "eve", "eve");
        // Kafka's administrator logs in with PLAIN.
        tell("describeUserScramCredentials, all", () -> sorted(AdminCalls.get(root.describeUserScramCredentials().users())
            .stream().filter(user -> !user.equals("admin")).toList()));
        tell("login", () -> topicsOf(login("eve")));
        tell("login, odd name", () -> topicsOf(login("a=b,c/d e")));
        tell("login, wrong password", () -> topicsOf(login("eve", "wrong", "")));
        tell("login, nobody", () -> topicsOf(login("nobody")));
        alter("delete", new UserScramCredentialDeletion("eve", SCRAM_SHA_256));
        describe("after a deletion", "eve");
        tell("login, deleted", () -> topicsOf(login("eve")));
    }

    static KafkaPrincipal principal(String user) {
        return new KafkaPrincipal("User", user);
    }

    static String described(DelegationToken token) {
        TokenInformation info = token.tokenInfo();
        return info.owner() + " by " + info.tokenRequester() + " renewers=" + info.renewers() + " expires="
            + (info.expiryTimestamp() - info.issueTimestamp()) + " max=" + (info.maxTimestamp() - info.issueTimestamp())
            + " hmac=" + token.hmac().length;
    }

    static Object create(Admin admin, CreateDelegationTokenOptions options) throws Exception {
        return described(AdminCalls.get(admin.createDelegationToken(options).delegationToken()));
    }

    static Object tokensOf(Admin admin, List<KafkaPrincipal> owners) throws Exception {
        return sorted(AdminCalls.get(admin.describeDelegationToken(new DescribeDelegationTokenOptions().owners(owners))
            .delegationTokens()).stream().map(token -> token.tokenInfo().owner() + " by " + token.tokenInfo().tokenRequester()).toList());
    }

    static Object renew(Admin admin, byte[] hmac) throws Exception {
        return AdminCalls.get(admin.renewDelegationToken(hmac).expiryTimestamp()) > System.currentTimeMillis();
    }

    static Object expire(Admin admin, byte[] hmac) throws Exception {
        return AdminCalls.get(admin.expireDelegationToken(hmac).expiryTimestamp()) <= System.currentTimeMillis();
    }

    static void tokens() throws Exception {
        try (Admin none = Admin.create(login("none")); Admin some = Admin.create(login("some"));
                Admin all = Admin.create(login("all")); Admin other = Admin.create(login("other"))) {
            DelegationToken token = AdminCalls.get(some.createDelegationToken(
                new CreateDelegationTokenOptions().renewers(List.of(principal("other")))).delegationToken());
            change("createDelegationToken", () -> described(token));
            for (var user : new TreeMap<>(Map.of("none", none, "some", some, "all", all, "other", other)).entrySet()) {
                String name = user.getKey();
                Admin admin = user.getValue();
                change(name + ": createDelegationToken", () -> create(admin, new CreateDelegationTokenOptions().maxLifetimeMs(3_600_000)));
                change(name + ": createDelegationToken for another", () -> create(admin, new CreateDelegationTokenOptions().owner(principal("eve"))));
                tell(name + ": describeDelegationToken", () -> tokensOf(admin, null));
                tell(name + ": describeDelegationToken of an owner", () -> tokensOf(admin, List.of(principal("some"))));
                change(name + ": renewDelegationToken", () -> renew(admin, token.hmac()));
            }
            tell("createDelegationToken, a group as renewer", () -> create(some,
                new CreateDelegationTokenOptions().renewers(List.of(new KafkaPrincipal("Group", "x")))));
            tell("describeDelegationToken, no owners", () -> tokensOf(all, List.of()));
            tell("renewDelegationToken, unknown", () -> renew(some, new byte[64]));
            tell("expireDelegationToken, unknown", () -> expire(some, new byte[64]));
            tell("expireDelegationToken, of another", () -> expire(none, token.hmac()));
            String id = token.tokenInfo().tokenId();
            Properties login = login(id, token.hmacAsBase64String(), "tokenauth=true");
            tell("token: login", () -> topicsOf(login));
            tell("token: wrong password", () -> topicsOf(login(id, "wrong", "tokenauth=true")));
            tell("token: as a user", () -> topicsOf(login(id, token.hmacAsBase64String(), "")));
            try (Admin holder = Admin.create(login)) {
                tell("token: createDelegationToken", () -> create(holder, new CreateDelegationTokenOptions()));
                tell("token: describeDelegationToken", () -> tokensOf(holder, null));
                tell("token: renewDelegationToken", () -> renew(holder, token.hmac()));
                tell("token: expireDelegationToken", () -> expire(holder, token.hmac()));
            }
            change("expireDelegationToken", () -> expire(some, token.hmac()));
            tell("token: login after its end", () -> topicsOf(login));
            tell("renewDelegationToken after its end", () -> renew(some, token.hmac()));
        }
    }
}
