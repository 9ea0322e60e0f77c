package availability;

import java.util.List;
import java.util.Map;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.remoting.protocol.body.BrokerReplicasInfo.ReplicaIdentity;
import org.apache.rocketmq.remoting.protocol.body.BrokerReplicasInfo.ReplicasInfo;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** The replicas of one broker name, and the admin requests for them. */
public record Group(String name, List<Server> brokers, String controller, DefaultMQAdminExt admin) {
    public static final int QUEUES = 4;

    public Server master() throws Exception {
        String address = replicas().getMasterAddress();
        return brokers.stream().filter(broker -> broker.address().equals(address)).findFirst().orElseThrow();
    }

    /** Starts with the broker after the master, so that repeated elections of the first slave visit every broker. */
    public List<Server> slaves() throws Exception {
        int master = brokers.indexOf(master());
        return List.of(brokers.get((master + 1) % brokers.size()), brokers.get((master + 2) % brokers.size()));
    }

    public void awaitHealthy() throws Exception {
        Clock.await(name + " has a full SyncStateSet of ready brokers", () -> {
            boolean ready = true;
            for (Server broker : brokers) {
                ready &= broker.ready();
            }
            return ready && members() == brokers.size();
        });
    }

    /** The live members of the SyncStateSet. */
    long members() throws Exception {
        return replicas().getInSyncReplicas().stream().filter(ReplicaIdentity::getAlive).count();
    }

    public void elect(Server broker) throws Exception {
        long id = replicas().getInSyncReplicas().stream().filter(replica -> replica.getBrokerAddress().equals(broker.address()))
            .findFirst().orElseThrow().getBrokerId();
        try {
            admin.electMaster(controller, "DefaultCluster", name, id);
        } catch (RuntimeException e) {
            // Apache's controller responds to a successful election with a body that its own client may fail to decode.
            Clock.log(Clock.now(), "cannot decode the response to electMaster: " + e.getClass().getName());
        }
        Clock.await(broker + " is master", () -> master() == broker);
    }

    /** Creates a topic and a consumer group of the same name. */
    void create(String topic, boolean ordered) throws Exception {
        create(topic, ordered, Map.of("+message.type", ordered ? "FIFO" : "NORMAL"));
    }

    void create(String topic, boolean ordered, Map<String, String> attributes) throws Exception {
        TopicConfig config = new TopicConfig(topic, QUEUES, QUEUES);
        config.setAttributes(attributes);
        admin.createAndUpdateTopicConfig(master().address(), config);
        SubscriptionGroupConfig consumers = new SubscriptionGroupConfig();
        consumers.setGroupName(topic);
        consumers.setConsumeMessageOrderly(ordered);
        admin.createAndUpdateSubscriptionGroupConfig(master().address(), consumers);
    }

    /** Waits until every replica has the topic and its consumer group, and the route names every replica and the current master. */
    void awaitCreated(String topic) throws Exception {
        for (Server broker : brokers) {
            Clock.await(broker + " has " + topic, () -> admin.getAllTopicConfig(broker.address(), 3000).getTopicConfigTable().containsKey(topic)
                && admin.getAllSubscriptionGroup(broker.address(), 3000).getSubscriptionGroupTable().containsKey(topic));
        }
        String master = master().address();
        Clock.await("a route of " + topic + " to " + name, () -> admin.examineTopicRouteInfo(topic).getBrokerDatas().stream()
            .anyMatch(route -> master.equals(route.getBrokerAddrs().get(0L)) && route.getBrokerAddrs().size() == brokers.size()));
    }

    /** The number of messages that were ever stored in the topic. */
    long count(String topic) throws Exception {
        return admin.examineTopicStats(topic).getOffsetTable().values().stream().mapToLong(queue -> queue.getMaxOffset()).sum();
    }

    private ReplicasInfo replicas() throws Exception {
        return admin.getInSyncStateData(controller, List.of(name)).getReplicasInfoTable().get(name);
    }
}
