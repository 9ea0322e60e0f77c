package availability;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.util.Map;
import java.util.function.IntConsumer;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.producer.Producer;

/** Apache's gRPC client with its default settings. */
final class GrpcClient implements Client {
    private static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();

    private final String topic;
    private final boolean ordered;
    private final Producer producer;
    private final PushConsumer consumer;

    GrpcClient(Access access, String topic, Stream.Kind kind, IntConsumer delivered) throws ClientException {
        this.topic = topic;
        ordered = kind.ordered();
        ClientConfigurationBuilder builder = ClientConfiguration.newBuilder().setEndpoints(access.endpoints());
        if (access.user() != null) {
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(access.user().getAccessKey(), access.user().getSecretKey()));
        }
        ClientConfiguration configuration = builder.build();
        producer = PROVIDER.newProducerBuilder().setClientConfiguration(configuration).setTopics(topic).build();
        consumer = delivered == null ? null : PROVIDER.newPushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(topic)
            .setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL)).setMessageListener(message -> {
                delivered.accept(Integer.parseInt(UTF_8.decode(message.getBody()).toString()));
                return ConsumeResult.SUCCESS;
            }).build();
    }

    @Override
    public void send(int sequence) throws ClientException {
        MessageBuilder message = PROVIDER.newMessageBuilder().setTopic(topic).setBody(Integer.toString(sequence).getBytes(UTF_8));
        if (ordered) {
            message.setMessageGroup("key-" + Client.key(sequence));
        }
        producer.send(message.build());
    }

    @Override
    public void close() throws IOException {
        producer.close();
        if (consumer != null) {
            consumer.close();
        }
    }
}
