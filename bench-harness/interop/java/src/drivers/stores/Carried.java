package stores;

import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import kit.Checks;
import kit.Wire;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;

/** Messages that UringMQ has carried out of an expired segment, and a light queue with an MQTT name, under Apache's broker and back. */
final class Carried {
    static final String CHAIN = "carried";
    private static final int WAIT_SECONDS = 90;
    static final String SETTINGS = String.join("\n", "messageDelayLevel=" + WAIT_SECONDS + "s", "enableLmq=true", "enableMultiDispatch=true", "");
    static final String RETENTION = "commitLogBytesMax=786432\ncleanResourceInterval=100\n";
    private static final String LIGHT = "%LMQ%home%+%living room.1:#";
    private static final List<String> WAITING = List.of("Timed", "Delayed");

    private Carried() {}

    static String write(Wire wire) throws Exception {
        send(wire, "Timed", "TIMER_DELAY_SEC", String.valueOf(WAIT_SECONDS));
        send(wire, "Delayed", "DELAY", "1");
        send(wire, "Popped", "TAGS", "carried-in-flight");
        pop(wire, "Popped", 3_600_000);
        Checks.await("the first segment expires", WAIT_SECONDS, () -> {
            wire.send("Filler", 0, "x".repeat(20_000));
            return wire.min("Popped", 0) == 1;
        });
        for (String topic : WAITING) {
            Checks.equal(0L, wire.max(topic, 0), () -> "the end of " + topic);
        }
        return "the segment is gone, and its messages still wait";
    }

    /** Without retention, so that these stay in the log. */
    static String writeMore(Wire wire) throws Exception {
        send(wire, "Light", "INNER_MULTI_DISPATCH", LIGHT);
        Checks.equal(ResponseCode.SUCCESS, wire.send("Abandoned", 0, "acknowledged, so never revived"), () -> "the send");
        Map<String, String> popped = pop(wire, "Abandoned", WAIT_SECONDS * 400);
        String handle = String.join(" ", "0", popped.get("popTime"), popped.get("invisibleTime"), popped.get("reviveQid"), "0", "broker-a", "0", "0");
        wire.succeed(RequestCode.ACK_MESSAGE, "consumerGroup", "g", "topic", "Abandoned", "queueId", 0, "offset", 0, "extraInfo", handle);
        send(wire, "Abandoned", "TAGS", "revived-behind-a-carried-record");
        pop(wire, "Abandoned", WAIT_SECONDS * 500);
        return "a light queue and two pops";
    }

    static String verify(Wire wire) throws Exception {
        for (String topic : WAITING) {
            expect(wire, topic, topic);
        }
        expect(wire, "%RETRY%g_Abandoned", "Abandoned");
        List<byte[]> light = wire.pull(LIGHT, 0, 0);
        Checks.equal(List.of("Light"), bodies(light), () -> LIGHT);
        return "each message is there once";
    }

    private static void expect(Wire wire, String topic, String body) throws Exception {
        Checks.await("a message in " + topic, 3 * WAIT_SECONDS, () -> wire.max(topic, 0) > 0);
        Checks.equal(List.of(body), bodies(wire.pull(topic, 0, 0)), () -> topic);
    }

    private static List<String> bodies(List<byte[]> records) {
        return records.stream().map(Wire::decode).map(MessageExt::getBody).map(body -> new String(body, StandardCharsets.UTF_8)).toList();
    }

    /** The body is the topic's name. */
    private static void send(Wire wire, String topic, String property, String value) throws Exception {
        Checks.equal(ResponseCode.SUCCESS, wire.send(topic, 0, topic, property + '\1' + value + '\2'), () -> "the send to " + topic);
    }

    private static Map<String, String> pop(Wire wire, String topic, int invisibleMillis) throws Exception {
        return wire.succeed(RequestCode.POP_MESSAGE, "consumerGroup", "g", "topic", topic, "queueId", 0, "maxMsgNums", 1, "invisibleTime", invisibleMillis,
            "pollTime", 5000, "bornTime", System.currentTimeMillis(), "initMode", 0).getExtFields();
    }
}
