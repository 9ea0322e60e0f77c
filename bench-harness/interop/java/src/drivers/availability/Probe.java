package availability;

import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.netty.NettyRemotingClient;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;
import org.apache.rocketmq.remoting.protocol.header.SendMessageRequestHeader;

/** Sends straight to brokers, without routes, to find when a group serves again. */
final class Probe {
    static final String TOPIC = "probe";
    private static final int SECONDS = 60;

    private Probe() {
    }

    /** Returns the time of the first SEND_OK, if any. The sends are asynchronous, because a slave may hold one until it has a master. */
    static Optional<Double> firstAcknowledgement(List<Server> brokers) throws Exception {
        NettyRemotingClient client = new NettyRemotingClient(new NettyClientConfig());
        client.start();
        try {
            CompletableFuture<Double> first = new CompletableFuture<>();
            Clock.tryAwait("one of " + brokers + " acknowledges a send", SECONDS, () -> {
                for (Server broker : brokers) {
                    client.invoke(broker.address(), request(), 3000).thenAccept(response -> {
                        if (response.getCode() == ResponseCode.SUCCESS) {
                            first.complete(Clock.now());
                        }
                    });
                }
                return first.isDone();
            });
            return Optional.ofNullable(first.getNow(null));
        } finally {
            client.shutdown();
        }
    }

    private static RemotingCommand request() {
        SendMessageRequestHeader header = new SendMessageRequestHeader();
        header.setProducerGroup(TOPIC);
        header.setTopic(TOPIC);
        header.setDefaultTopic(TOPIC);
        header.setDefaultTopicQueueNums(Group.QUEUES);
        header.setQueueId(0);
        header.setSysFlag(0);
        header.setFlag(0);
        header.setBornTimestamp(System.currentTimeMillis());
        RemotingCommand request = RemotingCommand.createRequestCommand(RequestCode.SEND_MESSAGE, header);
        request.setBody(new byte[1]);
        return request;
    }
}
