package availability;

import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** Starts the servers that the scenarios share, each when it is first needed. */
final class Cluster {
    private final Path work;
    private final boolean apache;
    private final Server nameServer;
    private final Server controller;
    private final DefaultMQAdminExt admin = new DefaultMQAdminExt(20_000);
    private final List<Group> groups = new ArrayList<>();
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

    List<Group> groups(int count) throws Exception {
        while (groups.size() < count) {
            String name = "broker-" + (char) ('a' + groups.size());
            Group group = new Group(name, List.of(start(name + "-0"), start(name + "-1"), start(name + "-2")), controller.address(), admin);
            group.awaitHealthy();
            groups.add(group);
        }
        return List.copyOf(groups.subList(0, count));
    }

    String grpcEndpoints(List<Group> used) throws Exception {
        if (!apache) {
            return used.stream().flatMap(group -> group.brokers().stream()).map(Server::grpcAddress).collect(Collectors.joining(";"));
        }
        if (proxy == null) {
            proxy = start("proxy");
        }
        proxy.awaitReady();
        return proxy.grpcAddress();
    }

    private Server start(String name) throws Exception {
        return new Server(work.resolve(name)).start();
    }
}
