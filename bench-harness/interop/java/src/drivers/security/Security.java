package security;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import kit.Broker;
import kit.Checks;
import kit.Ports;

/**
 * Tests ACL 2.0, ACL 1.0 and TLS with Apache's clients and mqadmin. {@code run-security} builds and starts this driver.
 *
 * <p>The account N is the user {@code N-user} with the secret {@code N-secret}. It may use only the topic N and the group {@code N-group}.
 * Topics have one queue, so the offset of an accepted send shows that the refused sends before it stored nothing.
 */
public final class Security {
    private static final String ADMIN = "admin";
    private static final String ANONYMOUS = "-";
    private static final String RETRIED = "sent, sent by send-back";
    private static final String ACL_2 = """
        authenticationEnabled=true
        authorizationEnabled=true
        initAuthenticationUser={"username":"admin-user","password":"admin-secret"}
        innerClientAuthenticationCredentials={"accessKey":"inner-client","secretKey":"inner-client-secret"}
        """;
    /** Apache's broker requires these keys. UringMQ accepts them. */
    private static final String PROVIDERS = """
        authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
        authorizationMetadataProvider=org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider
        """;
    private static final String NO_CONNECTION = "Remoting(SendRequest|Connect|Timeout)Exception";

    /** Patterns of the errors for missing credentials, for a wrong secret and for a resource that the account may not use. */
    private record Refusals(String unsigned, String wrongSecret, String unentitled) {}

    private static final Refusals REFUSALS_2 = new Refusals(error(16, "username cannot be null"), error(16, "check signature failed"),
        error(16, "has no permission to access"));
    /** Under ACL 1.0, UringMQ uses the response code and the prefix of Apache 4.9 with the remarks of ACL 2.0. */
    private static final Refusals REFUSALS_1 = new Refusals(error(1, "AclException: username cannot be null"),
        error(1, "AclException: check signature failed"), error(1, "AclException: .*has no permission to access"));
    private static final String UNKNOWN_ACCOUNT_1 = error(1, "AclException: .*is not found");

    private interface Case {
        void run() throws Exception;
    }

    private record Server(String nameServer, String broker) {}

    private final Broker.Programs programs;
    private final Path lib4;
    private final Path goClient;
    private final Path work;
    private final Broker.Make target;
    private final Checks checks = new Checks();
    /** The current case and its servers. */
    private String where;
    private final List<Broker> servers = new ArrayList<>();
    /** Cases share their client processes, because a JVM takes seconds to start. */
    private final Map<String, SecuritySession> sessions = new LinkedHashMap<>();

    private Security(String[] args) {
        programs = new Broker.Programs(args[0], args[3]);
        lib4 = Path.of(args[1]);
        goClient = Path.of(args[2]);
        work = Path.of(args[4]);
        target = Broker.Make.valueOf(args[5].toUpperCase(Locale.ROOT));
    }

    /** LIB LIB4 GO_CLIENT URINGMQ WORK TARGET [CASE]... */
    public static void main(String[] args) throws Exception {
        Security run = new Security(args);
        Map<String, Case> cases = new LinkedHashMap<>();
        cases.put("mqadmin", run::mqadmin);
        cases.put("acl2", run::acl2);
        cases.put("tls-default", run::tlsDefault);
        cases.put("tls-closed", run::tlsClosed);
        cases.put("acl1", run::acl1);
        cases.put("copy", run::copy);
        List<String> only = List.of(args).subList(6, args.length);
        run.checks.requireKnown(only, cases.keySet());
        for (String name : only.isEmpty() ? cases.keySet() : only) {
            run.runCase(name, cases.get(name));
        }
        run.sessions.values().forEach(SecuritySession::close);
        run.checks.exit();
    }

    private void runCase(String name, Case body) throws Exception {
        where = name;
        int failed = checks.failed.get();
        check("set-up and shutdown", () -> {
            body.run();
            for (int n = servers.size() - 1; n >= 0; n--) {
                servers.get(n).stop();
            }
            return servers.size() + " server processes";
        });
        for (Broker server : servers) {
            server.kill();
            if (checks.failed.get() > failed) {
                checks.say("last lines of a server's log:\n  " + server.tail());
            }
        }
        servers.clear();
    }

    // The cases.

    private void mqadmin() throws Exception {
        SecuritySession java = java5();
        Server server = start(target, "broker", ACL_2 + PROVIDERS);
        Admin admin = new Admin(java, server, toolsYml(ADMIN));
        String broker = " -b " + server.broker;
        String cluster = " -c DefaultCluster";
        admin.createTopic("alice");
        check("createUser, getUser", () -> {
            admin.change("createUser -u alice-user -p first-secret -t Normal" + broker);
            admin.change("createUser -u bob -p bob-secret -t Super" + cluster);
            admin.rows("getUser -u bob" + cluster, "bob bob-secret Super enable");
            return admin.rows("getUser -u alice-user" + broker, "alice-user first-secret Normal enable");
        });
        check("createUser of an existing user",
            () -> matches(admin.run("createUser -u alice-user -p other-secret" + broker), error(16, "The user is existed")));
        check("listUser", () -> {
            admin.rows("listUser -f lic" + broker, "alice-user first-secret Normal enable");
            List<String> names = admin.table("listUser" + cluster).stream().map(row -> row.split(" ")[0]).toList();
            Checks.equal(List.of("admin-user", "alice-user", "bob", "inner-client"), names, () -> "the list of users");
            return names.toString();
        });
        String topicEntry = "User:alice-user Custom Topic:alice [Pub, Sub] [127.0.0.0/8] Allow";
        String groupEntry = "User:alice-user Custom Group:alice-* [Sub] null Allow";
        String bobEntry = "User:bob Custom Topic:bob [Get] null Deny";
        check("createAcl, getAcl", () -> {
            admin.change("createAcl -s User:alice-user -r Topic:alice -a Pub,Sub -i 127.0.0.0/8 -d Allow" + broker);
            admin.change("createAcl -s User:alice-user -r Group:alice-* -a Sub -d Allow" + cluster);
            admin.change("createAcl -s User:bob -r Topic:bob -a Get -d Deny" + broker);
            return admin.rows("getAcl -s User:alice-user" + broker, groupEntry, topicEntry);
        });
        check("listAcl", () -> {
            admin.rows("listAcl" + cluster, groupEntry, topicEntry, bobEntry);
            admin.rows("listAcl -r Topic:alice" + broker, topicEntry);
            return admin.rows("listAcl -s User:bob" + broker, bobEntry);
        });
        check("updateUser changes the password", () -> {
            equal(call(java, "send", server, "alice-user:first-secret", "alice"), sentAt(0));
            admin.change("updateUser -u alice-user -p alice-secret" + broker);
            matches(call(java, "send", server, "alice-user:first-secret", "alice"), REFUSALS_2.wrongSecret);
            return equal(call(java, "send", server, "alice"), sentAt(1));
        });
        check("updateUser changes the status and the type", () -> {
            admin.change("updateUser -u alice-user -s disable" + cluster);
            matches(call(java, "send", server, "alice"), error(16, "User:alice-user is disabled"));
            admin.change("updateUser -u alice-user -s enable" + cluster);
            admin.change("updateUser -u bob -t Normal" + broker);
            return admin.rows("getUser -u bob" + broker, "bob bob-secret Normal enable");
        });
        check("a Normal user cannot manage users", () -> {
            String output = new Admin(java, server, toolsYml("alice")).run("createUser -u carol -p carol-secret" + broker);
            admin.rows("getUser -u carol" + broker);
            return matches(output, REFUSALS_2.unentitled);
        });
        check("updateAcl", () -> {
            admin.change("updateAcl -s User:alice-user -r Topic:alice -a Pub -d Deny" + broker);
            admin.rows("getAcl -s User:alice-user" + cluster, groupEntry, "User:alice-user Custom Topic:alice [Pub] null Deny");
            return matches(call(java, "send", server, "alice"), error(16, "the decision is deny"));
        });
        check("deleteAcl", () -> {
            admin.change("deleteAcl -s User:alice-user -r Topic:alice" + broker);
            admin.change("deleteAcl -s User:bob" + cluster);
            admin.rows("listAcl" + broker, groupEntry);
            return matches(call(java, "send", server, "alice"), error(16, "no matched policies"));
        });
        check("deleteUser also deletes its policies", () -> {
            admin.change("deleteUser -u alice-user" + cluster);
            admin.rows("getUser -u alice-user" + broker);
            admin.rows("listAcl" + broker);
            return matches(call(java, "send", server, "alice"), error(16, "User:alice-user is not found"));
        });
    }

    private void acl2() throws Exception {
        List<SecuritySession> clients = List.of(java5(), java4(), go());
        Server server = start(target, "broker", ACL_2);
        Admin admin = new Admin(java5(), server, toolsYml(ADMIN));
        for (String name : List.of("java5", "java4", "go", "foreign", "transaction", "orderly", "lite", "pop")) {
            admin.createAccount(name);
        }
        admin.createTopic("%RETRY%go-group"); // the Go client looks for new routes only every 30 s
        admin.change("setConsumeMode -t pop -g pop-group -m POP -b " + server.broker);
        checkClients(clients, server, REFUSALS_2);
        check("java5 commits transactions", () -> equal(call(java5(), "transaction", server, "transaction"), "committed, checked"));
        check("java5 consumes in order", () -> equal(call(java5(), "orderly", server, "orderly"), "m0, m1, m2, m3, m4"));
        check("java5 pops", () -> equal(call(java5(), "pop", server, "pop"), "m0 acknowledged"));
        check("java5 polls with the lite pull consumer and commits", () -> {
            String bodies = equal(call(java5(), "lite-pull", server, "lite"), "m0, m1, m2");
            Checks.await("the committed offset", 30, () -> !matches(admin.run("consumerProgress -g lite-group"), "lite broker-a 0 3 3 ").isEmpty());
            return bodies;
        });
    }

    /** Without TLS settings a server accepts plain and TLS connections, the latter with a self-signed certificate. */
    private void tlsDefault() throws Exception {
        SecuritySession tls = java5("java5-tls", List.of("-Dtls.enable=true"));
        SecuritySession verifying = java5("java5-default-trust", List.of("-Dtls.enable=true", "-Dtls.test.mode.enable=false", "-Dtls.client.authServer=true"));
        Server server = start(target, "broker", "");
        new Admin(java5(), server, toolsYml(ADMIN)).createTopic("open");
        check("a client that verifies the server rejects the test certificate",
            () -> matches(call(verifying, "send", server, ANONYMOUS, "open"), NO_CONNECTION));
        check("a TLS client sends", () -> equal(call(tls, "send", server, ANONYMOUS, "open"), sentAt(0)));
        check("a TLS client consumes", () -> equal(call(tls, "retry", server, ANONYMOUS, "open"), RETRIED));
        check("a plain client sends to the same port", () -> equal(call(java5(), "send", server, ANONYMOUS, "open"), sentAt(1)));
    }

    private void tlsClosed() throws Exception {
        Path dir = adminSecure("secure");
        String settings = Files.readString(dir.resolve("security.conf"));
        String toolsYml = Files.readString(dir.resolve("tools.yml"));
        SecuritySession verifying = java5("java5-ca", tlsOptions(dir, null));
        SecuritySession certified = java5("java5-certificate", tlsOptions(dir, dir));
        SecuritySession certified4 = java4("java4-certificate", tlsOptions(dir, dir));
        SecuritySession stranger = java5("java5-other-certificate", tlsOptions(dir, adminSecure("other")));

        Server closed = start(target, "closed", settings);
        new Admin(verifying, closed, toolsYml).createAccount("closed");
        check("a plain client is refused", () -> noConnection(java5(), closed, toolsYml, "closed"));
        check("a TLS client without credentials is refused", () -> matches(call(verifying, "send", closed, ANONYMOUS, "closed"), REFUSALS_2.unsigned));
        check("a client that trusts ca.pem sends", () -> equal(call(verifying, "send", closed, "closed"), sentAt(0)));
        check("a client that trusts ca.pem consumes", () -> equal(call(verifying, "retry", closed, "closed"), RETRIED));

        // Separate processes, so that the broker registers over mutual TLS.
        Server mutual = startSeparately(target, "mutual", settings + "tls.server.need.client.auth=require\n", true);
        new Admin(certified, mutual, toolsYml).createAccount("mutual");
        check("a client without a certificate is refused", () -> noConnection(verifying, mutual, toolsYml, "mutual"));
        check("a client with another CA's certificate is refused", () -> noConnection(stranger, mutual, toolsYml, "mutual"));
        check("java5 sends with client.pem", () -> equal(call(certified, "send", mutual, "mutual"), sentAt(0)));
        check("java5 consumes with client.pem", () -> equal(call(certified, "retry", mutual, "mutual"), RETRIED));
        check("java4 sends with client.pem", () -> equal(call(certified4, "send", mutual, "mutual"), sentAt(1)));
    }

    /** Runs {@code uringmq admin secure} and returns the directory that it wrote. */
    private Path adminSecure(String name) throws Exception {
        Path dir = work.resolve(name);
        Path log = work.resolve(name + ".log");
        Process process = new ProcessBuilder(programs.uringmq().toString(), "admin", "secure", "--dir", dir.toString(), "--hosts", "127.0.0.1")
            .redirectErrorStream(true).redirectOutput(log.toFile()).start();
        boolean succeeded = process.waitFor(60, TimeUnit.SECONDS) && process.exitValue() == 0;
        process.destroyForcibly();
        String output = Files.readString(log);
        Checks.that(succeeded, () -> "admin secure failed: " + output);
        return dir;
    }

    /** JVM options of a client that trusts the CA in {@code trust} and presents the certificate in {@code identity}, unless that is null. */
    private static List<String> tlsOptions(Path trust, Path identity) {
        List<String> options = new ArrayList<>(List.of("-Dtls.enable=true", "-Dtls.test.mode.enable=false", "-Dtls.client.authServer=true",
            "-Dtls.client.trustCertPath=" + trust.resolve("ca.pem")));
        if (identity != null) {
            options.add("-Dtls.client.certPath=" + identity.resolve("client.pem"));
            options.add("-Dtls.client.keyPath=" + identity.resolve("client.key"));
        }
        return options;
    }

    /** A producer fails at the NameServer's port, and mqadmin at the broker's, although both have valid credentials. */
    private String noConnection(SecuritySession client, Server server, String toolsYml, String account) throws Exception {
        matches(call(client, "send", server, account), NO_CONNECTION);
        return matches(new Admin(client, server, toolsYml).run("listUser -b " + server.broker), NO_CONNECTION);
    }

    private void acl1() throws Exception {
        List<SecuritySession> clients = List.of(java4(), go(), java5());
        String rules = "accounts:\n- accessKey: admin-user\n  secretKey: admin-secret\n  admin: true\n"
            + plainAccount("java4") + plainAccount("go") + plainAccount("java5") + plainAccount("foreign");
        Path file = Files.createDirectories(directory("broker").resolve("conf")).resolve("plain_acl.yml");
        Files.writeString(file, rules);
        Server server = start(target, "broker", "aclEnable=true\n");
        Admin admin = new Admin(java4(), server, toolsYml(ADMIN));
        String broker = " -b " + server.broker;
        for (String topic : List.of("java4", "go", "%RETRY%go-group", "java5", "foreign", "edited", "created")) {
            admin.createTopic(topic);
        }
        checkClients(clients, server, REFUSALS_1);

        check("an edit of the file takes effect within 2 s", () -> {
            matches(call(java4(), "send", server, "edited"), UNKNOWN_ACCOUNT_1);
            Path edited = Files.writeString(work.resolve("plain_acl.new"), rules + plainAccount("edited"));
            Files.move(edited, file, StandardCopyOption.ATOMIC_MOVE);
            long written = System.nanoTime();
            AtomicLong lastRefused = new AtomicLong(); // when that attempt began, so that a slow client does not count against the server
            Checks.await("a send by the new account", 30, () -> {
                long begun = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - written);
                boolean sent = call(java4(), "send", server, "edited").equals(sentAt(0));
                if (!sent) {
                    lastRefused.set(begun);
                }
                return sent;
            });
            Checks.that(lastRefused.get() <= 2000, () -> "still refused after " + lastRefused + " ms");
            return "last refused after " + lastRefused + " ms";
        });
        String create = "updateAclConfig -a created-user -s created-secret -i DENY -u DENY -t created=PUB|SUB -g created-group=SUB";
        check("an account without the admin flag cannot change accounts", () -> {
            matches(new Admin(java4(), server, toolsYml("java4")).run(create + broker), error(1, "AclException: .*this needs a super user"));
            return matches(call(java4(), "send", server, "created"), UNKNOWN_ACCOUNT_1);
        });
        check("updateAclConfig, clusterAclConfigVersion", () -> {
            long before = aclVersion(admin, file);
            admin.change(create + broker);
            equal(call(java4(), "send", server, "created"), sentAt(0));
            equal(call(java4(), "retry", server, "created"), RETRIED);
            matches(call(java4(), "send", server, credentials("created"), "foreign"), REFUSALS_1.unentitled);
            matches(Files.readString(file), "created-user");
            long after = aclVersion(admin, file);
            Checks.that(after > before, () -> "version " + before + ", then " + after);
            return "version " + before + ", then " + after;
        });
        check("deleteAccessConfig", () -> {
            admin.change("deleteAccessConfig -a created-user -c DefaultCluster");
            Checks.that(!Files.readString(file).contains("created-user"), () -> "the account is still in the file");
            return matches(call(java4(), "send", server, "created"), UNKNOWN_ACCOUNT_1);
        });
        check("updateGlobalWhiteAddr", () -> {
            admin.change("updateGlobalWhiteAddr -g 127.0.0.*" + broker);
            equal(call(java4(), "send", server, ANONYMOUS, "created"), sentAt(1));
            admin.change("updateGlobalWhiteAddr -g 192.0.2.1" + broker);
            return matches(call(java4(), "send", server, ANONYMOUS, "created"), REFUSALS_1.unsigned);
        });
        check("aclFilePath names the file", () -> {
            Path elsewhere = Files.writeString(work.resolve("elsewhere.yml"), rules);
            Server other = start(target, "other", "aclEnable=true\naclFilePath=" + elsewhere + "\n");
            new Admin(java4(), other, toolsYml(ADMIN)).createTopic("java4");
            matches(call(java4(), "send", other, ANONYMOUS, "java4"), REFUSALS_1.unsigned);
            return equal(call(java4(), "send", other, "java4"), sentAt(0));
        });
    }

    private static String plainAccount(String name) {
        return """
            - accessKey: NAME-user
              secretKey: NAME-secret
              defaultTopicPerm: DENY
              defaultGroupPerm: DENY
              topicPerms:
              - NAME=PUB|SUB
              groupPerms:
              - NAME-group=SUB
            """.replace("NAME", name);
    }

    private static long aclVersion(Admin admin, Path file) throws Exception {
        String output = admin.run("clusterAclConfigVersion -c DefaultCluster");
        Matcher row = Pattern.compile(Pattern.quote("DefaultCluster broker-a " + admin.server.broker + " " + file) + " (\\d+) ").matcher(output);
        Checks.that(row.find(), () -> "no row for " + file + ": " + output);
        return Long.parseLong(row.group(1));
    }

    /** mqadmin signs its requests to both brokers with the same credentials, so both have the same administrator. */
    private void copy() throws Exception {
        SecuritySession java = java5();
        Server apache = start(Broker.Make.APACHE, "from", ACL_2);
        Server ours = start(target, "to", ACL_2);
        Admin from = new Admin(java, apache, toolsYml(ADMIN));
        Admin to = new Admin(java, ours, toolsYml(ADMIN));
        String broker = " -b " + apache.broker;
        from.createAccount("shop");
        from.change("createAcl -s User:shop-user -r Topic:shop-* -a Pub -d Allow" + broker);
        from.change("createAcl -s User:shop-user -r Topic:shop-audit -a Pub -d Deny" + broker);
        from.change("createAcl -s User:shop-user -r Topic:shop-remote -a Pub -i 127.0.0.0/8,192.0.2.1 -d Deny" + broker);
        from.createAccount("former");
        from.change("updateUser -u former-user -s disable" + broker);
        from.change("createUser -u operator -p operator-secret -t Super" + broker);
        for (String topic : List.of("shop", "shop-orders", "shop-audit", "former")) {
            to.createTopic(topic);
        }
        check("the user is unknown before the copy", () -> matches(call(java, "send", ours, "shop"), error(16, "is not found")));
        String both = " -f " + apache.broker + " -t " + ours.broker;
        for (String round : List.of("first", "repeated")) {
            check(round + " copyUser", () -> {
                to.change("copyUser" + both);
                return to.rows("listUser -b " + ours.broker, from.table("listUser" + broker).toArray(String[]::new));
            });
            check(round + " copyAcl", () -> {
                to.change("copyAcl" + both);
                return to.rows("listAcl -b " + ours.broker, from.table("listAcl" + broker).toArray(String[]::new));
            });
        }
        check("a copied user sends", () -> equal(call(java, "send", ours, "shop"), sentAt(0)));
        check("a copied user consumes", () -> equal(call(java, "retry", ours, "shop"), RETRIED));
        check("a prefix stays allowed", () -> equal(call(java, "send", ours, credentials("shop"), "shop-orders"), sentAt(0)));
        check("a denied topic stays denied", () -> matches(call(java, "send", ours, credentials("shop"), "shop-audit"), error(16, "the decision is deny")));
        check("a disabled user stays disabled", () -> matches(call(java, "send", ours, "former"), error(16, "is disabled")));
    }

    /** Each client uses the account of its own name. Only the account "foreign" may use the topic "foreign". */
    private void checkClients(List<SecuritySession> clients, Server server, Refusals refusals) {
        check("the owner sends to the foreign topic", () -> equal(call(clients.get(0), "send", server, "foreign"), sentAt(0)));
        for (SecuritySession client : clients) {
            String name = client.name;
            check(name + " sends", () -> equal(call(client, "send", server, name), sentAt(0)));
            check(name + " consumes", () -> equal(call(client, "retry", server, name), RETRIED));
            check(name + " pulls", () -> equal(call(client, "pull", server, name), "pulled 1"));
            for (String command : List.of("send", "pull")) {
                String what = name + " cannot " + command;
                check(what + " without credentials", () -> matches(call(client, command, server, ANONYMOUS, name), refusals.unsigned));
                check(what + " with a wrong secret", () -> matches(call(client, command, server, name + "-user:wrong-secret", name), refusals.wrongSecret));
                check(what + " on a foreign topic", () -> matches(call(client, command, server, credentials(name), "foreign"), refusals.unentitled));
            }
            check(name + "'s refused sends stored nothing", () -> equal(call(client, "send", server, name), sentAt(1)));
        }
        check("refused sends to the foreign topic stored nothing", () -> equal(call(clients.get(0), "send", server, "foreign"), sentAt(1)));
    }

    // Servers.

    private Path directory(String name) throws IOException {
        return Files.createDirectories(work.resolve(where + "-" + name));
    }

    /** Starts a standalone UringMQ, or an Apache broker with an open NameServer. Its directory is also its ROCKETMQ_HOME. */
    private Server start(Broker.Make make, String name, String settings) throws Exception {
        if (make == Broker.Make.APACHE) {
            return startSeparately(make, name, settings + PROVIDERS + "waitTimeMillsInSendQueue=30000\n", false);
        }
        Path dir = directory(name);
        Server server = configure(dir, settings);
        Broker process = Broker.spawn(List.of(programs.uringmq().toString(), "standalone", "--console-port", "0", "-c", dir.resolve("broker.conf").toString()),
            dir.resolve("broker.log"), dir);
        process.await("uringmq ready");
        servers.add(process);
        return server;
    }

    private Server startSeparately(Broker.Make make, String name, String settings, boolean alsoNameServer) throws Exception {
        Path dir = directory(name);
        Server server = configure(dir, settings);
        Path conf = Files.writeString(dir.resolve("namesrv.conf"), "bindAddress=127.0.0.1\nlistenPort=" + server.nameServer.split(":")[1]
            + "\nkvConfigPath=" + dir.resolve("kvConfig.json") + "\n" + (alsoNameServer ? settings : ""));
        servers.add(Broker.nameServer(programs, conf, dir.resolve("namesrv.log")));
        servers.add(Broker.start(programs, make, dir.resolve("broker.conf"), dir.resolve("broker.log"), dir));
        return server;
    }

    private static Server configure(Path dir, String settings) throws IOException {
        int port = Ports.freePort();
        Server server = new Server("127.0.0.1:" + Ports.freePort(), "127.0.0.1:" + port);
        Files.writeString(dir.resolve("broker.conf"), String.join("\n",
            "brokerClusterName=DefaultCluster",
            "brokerName=broker-a",
            "brokerIP1=127.0.0.1",
            "bindAddress=127.0.0.1",
            "namesrvAddr=" + server.nameServer,
            "listenPort=" + port,
            "storePathRootDir=" + dir.resolve("store"),
            "cleanFileForciblyEnable=false",
            "mappedFileSizeCommitLog=16777216",
            "maxHashSlotNum=5000",
            "maxIndexNum=10000",
            "transactionTimeOut=1000",
            "transactionCheckInterval=1000",
            "transactionCheckMax=100",
            settings));
        return server;
    }

    // Clients.

    private SecuritySession java5() throws IOException {
        return java5("java5", List.of());
    }

    private SecuritySession java5(String name, List<String> options) throws IOException {
        return jvm(name, options, work.resolve("classes") + ":" + programs.lib() + "/*", "security.SecurityClient5");
    }

    private SecuritySession java4() throws IOException {
        return java4("java4", List.of());
    }

    private SecuritySession java4(String name, List<String> options) throws IOException {
        return jvm(name, options, work.resolve("classes-4") + ":" + lib4 + "/*", "security.SecurityClient");
    }

    private SecuritySession jvm(String name, List<String> options, String classPath, String main) throws IOException {
        List<String> command = new ArrayList<>(List.of(programs.java(), "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
            "--sun-misc-unsafe-memory-access=allow", "--enable-native-access=ALL-UNNAMED", // The JVM's warnings would be read as a command's output.
            "-Duser.home=" + work.resolve(name), "-Dlogback.configurationFile=" + work.resolve(name).resolve("conf/logback_tools.xml"),
            "-Drocketmq.client.rebalance.waitInterval=500", "-Dcom.rocketmq.remoting.client.connect.timeout=20000", "-cp", classPath));
        command.addAll(options);
        command.add(main);
        return session(name, command);
    }

    private SecuritySession go() throws IOException {
        return session("go", List.of(goClient.toString()));
    }

    private SecuritySession session(String name, List<String> command) throws IOException {
        if (!sessions.containsKey(name)) {
            sessions.put(name, new SecuritySession(name, command, work.resolve(name)));
        }
        return sessions.get(name);
    }

    /** Runs a command on the account's own topic. */
    private static String call(SecuritySession client, String command, Server server, String account) throws Exception {
        return call(client, command, server, credentials(account), account);
    }

    /** Consumers use the account's own group, so only the topic can be the reason for a missing permission. */
    private static String call(SecuritySession client, String command, Server server, String credentials, String topic) throws Exception {
        String group = credentials.equals(ANONYMOUS) ? topic + "-group" : credentials.replaceFirst("-user:.*", "-group");
        return client.run(String.join(" ", command, server.nameServer, credentials, topic, group));
    }

    private static String credentials(String account) {
        return account + "-user:" + account + "-secret";
    }

    private static String toolsYml(String account) {
        return "accessKey: " + account + "-user\nsecretKey: " + account + "-secret\n";
    }

    /** mqadmin with one set of credentials. It exits with 0 after a failure too, so only its output counts. */
    private record Admin(SecuritySession session, Server server, String toolsYml) {
        String run(String command) throws Exception {
            session.toolsYml(toolsYml);
            return session.run("mqadmin " + command + " -n " + server.nameServer);
        }

        void change(String command) throws Exception {
            String output = run(command);
            Checks.that(output.contains("success") && !output.contains("Exception"), () -> command + ": " + output);
        }

        /** The sorted rows of the table that the command prints, without the heading. */
        List<String> table(String command) throws Exception {
            String output = run(command);
            Checks.that(!output.contains("Exception"), () -> command + ": " + output);
            return output.lines().filter(line -> !line.startsWith("#") && !line.endsWith("success.")).sorted().toList();
        }

        String rows(String command, String... expected) throws Exception {
            Checks.equal(List.of(expected), table(command), () -> "the output of " + command);
            return Arrays.toString(expected);
        }

        void createTopic(String topic) throws Exception {
            String command = "updateTopic -r 1 -w 1 -t " + topic + " -b " + server.broker;
            try {
                change(command);
            } catch (AssertionError e) {
                // This is often a JVM's first request. With a TLS handshake, that can miss mqadmin's fixed timeout of 5 s.
                if (!e.getMessage().contains("RemotingTimeoutException")) {
                    throw e;
                }
                change(command);
            }
            Checks.await("the route of " + topic, 30, () -> !matches(run("topicRoute -t " + topic), "broker-a").isEmpty());
        }

        /** Creates a topic and a Normal user with Pub and Sub on the topic and Sub on its group. */
        void createAccount(String name) throws Exception {
            createTopic(name);
            change("createUser -u NAME-user -p NAME-secret -t Normal -b ".replace("NAME", name) + server.broker);
            change("createAcl -s User:NAME-user -r Topic:NAME -a Pub,Sub -d Allow -b ".replace("NAME", name) + server.broker);
            change("createAcl -s User:NAME-user -r Group:NAME-group -a Sub -d Allow -b ".replace("NAME", name) + server.broker);
        }
    }

    // Assertions.

    private void check(String what, Checks.Body body) {
        checks.check(where, what, body);
    }

    private static String sentAt(int offset) {
        return "SEND_OK at offset " + offset;
    }

    /** The pattern of a response code and a remark, as the Java and Go clients report them. */
    private static String error(int code, String remark) {
        return "(CODE|Code): " + code + "\\b.*" + remark;
    }

    private static String equal(String output, String expected) {
        Checks.equal(expected, output, () -> "the client's output");
        return output;
    }

    /** Returns the part of the output that matches. */
    private static String matches(String output, String pattern) {
        Matcher matcher = Pattern.compile(pattern).matcher(output);
        Checks.that(matcher.find(), () -> "no match for /" + pattern + "/ in: " + output);
        return matcher.group();
    }
}
