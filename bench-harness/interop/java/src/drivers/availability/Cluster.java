package availability;

import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** Starts the servers that the scenarios share, each when it is first needed. */
final class Cluster {
    private final Path work;
    private final boolean apache;
    private final Server nameServer;
    private final Server controller;
    private final DefaultMQAdminExt admin = new DefaultMQAdminExt(20_000);
    private final Map<String, Group> groups = new HashMap<>();
    private Server proxy;

    Cluster(Path work, boolean apache) throws Exception {
        this.work = work;
        this.apache = apache;
        nameServer = start("namesrv");
        controller = start("controller");
        admin.setNamesrvAddr(nameServer.address());
        admin.start();
        nameServer.awaitReady();
        controller.awaitReady();
        Clock.await("the controller is the leader", () -> admin.getControllerMetaData(controller.address()).isLeader());
    }

    String nameServer() {
        return nameServer.address();
    }

    String outsideNameServer() {
        return "127.0.0.1:" + nameServer.port("namesrvOutsidePort");
    }

    /** The file with the command of a client. */
    Path program(String name) {
        return work.resolve("clients").resolve(name);
    }

    /** Only broker-c has the filesystems and user ids that {@link Host} needs. */
    List<Group> groupsOf(String scenario) throws Exception {
        return switch (scenario) {
            case "rolling-two" -> List.of(group("broker-a"), group("broker-b"));
            case "frozen-disk", "cut-master" -> List.of(group("broker-c"));
            default -> List.of(group("broker-a"));
        };
    }

    private Group group(String name) throws Exception {
        if (!groups.containsKey(name)) {
            Group group = new Group(name, List.of(start(name + "-0"), start(name + "-1"), start(name + "-2")), controller.address(), admin);
            group.awaitHealthy();
            groups.put(name, group);
        }
        return groups.get(name);
    }

    Client.Access access(List<Group> used) throws Exception {
        return new Client.Access(nameServer(), grpcEndpoints(used), null);
    }

    private String grpcEndpoints(List<Group> used) throws Exception {
        if (!apache) {
            return used.stream().flatMap(group -> group.brokers().stream()).map(Server::grpcAddress).collect(Collectors.joining(";"));
        }
        if (proxy == null) {
            proxy = start("proxy");
        }
        proxy.awaitReady();
        return proxy.grpcAddress();
    }

    Server start(String name) throws Exception {
        return new Server(work.resolve(name)).start();
    }
}
