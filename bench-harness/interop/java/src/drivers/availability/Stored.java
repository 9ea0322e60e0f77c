package availability;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Set;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/** The bodies of all messages in a topic's queues. Unlike deliveries, they show what a broker has stored twice. */
record Stored(List<String> bodies) {
    static Stored read(String nameServer, String topic, long count) throws Exception {
        DefaultLitePullConsumer reader = new DefaultLitePullConsumer("read-back");
        reader.setNamesrvAddr(nameServer);
        reader.setAutoCommit(false);
        reader.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        reader.start();
        try {
            Clock.await("a route of " + topic, () -> !reader.fetchMessageQueues(topic).isEmpty());
            reader.assign(reader.fetchMessageQueues(topic));
            List<String> bodies = new ArrayList<>();
            Clock.await(count + " messages of " + topic + " are read", () -> {
                for (var batch = reader.poll(100); !batch.isEmpty(); batch = reader.poll(100)) {
                    batch.forEach(message -> bodies.add(new String(message.getBody(), ISO_8859_1)));
                }
                return bodies.size() >= count;
            });
            return new Stored(bodies.stream().sorted().toList());
        } finally {
            reader.shutdown();
        }
    }

    int duplicates() {
        return bodies.size() - Set.copyOf(bodies).size();
    }

    long missing(Collection<Integer> sequences) {
        Set<String> all = Set.copyOf(bodies);
        return sequences.stream().filter(sequence -> !all.contains(sequence.toString())).count();
    }
}
