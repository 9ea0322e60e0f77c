package example;

import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQPushConsumerLifecycleListener;
import org.springframework.stereotype.Component;

/** Ships the orders that are paid. */
@Component
@RocketMQMessageListener(
        topic = "OrdersSpring",
        consumerGroup = "orders-spring-shipping",
        selectorExpression = "paid",
        maxReconsumeTimes = 2,
        delayLevelWhenNextConsume = 1)
public class ShippingListener implements RocketMQListener<Order>, RocketMQPushConsumerLifecycleListener {
    private final Warehouse warehouse;

    ShippingListener(Warehouse warehouse) {
        this.warehouse = warehouse;
    }

    @Override
    public void onMessage(Order order) {
        warehouse.ship(order); // An exception causes a retry.
    }

    @Override
    public void prepareStart(DefaultMQPushConsumer consumer) {
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setMqClientApiTimeout(30_000);
        consumer.setUseTLS(Boolean.getBoolean("tls.enable"));
    }
}
