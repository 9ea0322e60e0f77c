// Command orders sends the steps of two orders, and tracks the steps of each in sequence, even when one fails.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

const topic = "OrdersGo"

type event struct {
	OrderID string `json:"orderId"`
	Version int    `json:"version"` // Counts the events of one order, from 1.
	Step    string `json:"step"`
}

func main() {
	rlog.SetLogLevel("error")
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()

	nameServers := []string{"127.0.0.1:9876"}
	if list := os.Getenv("NAMESRV_ADDR"); list != "" {
		nameServers = strings.Split(list, ";")
	}
	credentials := primitive.Credentials{AccessKey: os.Getenv("MQ_USER"), SecretKey: os.Getenv("MQ_PASSWORD")}

	p, err := rocketmq.NewProducer(
		producer.WithNsResolver(primitive.NewPassthroughResolver(nameServers)),
		producer.WithCredentials(credentials),
		producer.WithGroupName("orders-go-checkout"),
		producer.WithQueueSelector(producer.NewHashQueueSelector()),
		producer.WithRetry(9), // Each attempt has 3 s.
	)
	if err != nil {
		return err
	}
	if err := p.Start(); err != nil {
		return err
	}
	defer p.Shutdown()

	now := time.Now().UnixMilli()
	orderIDs := []string{fmt.Sprint("book-", now), fmt.Sprint("lamp-", now)}
	steps := []string{"placed", "paid", "shipped"}
	for i, step := range steps {
		for _, id := range orderIDs {
			if err := send(ctx, p, event{OrderID: id, Version: i + 1, Step: step}); err != nil {
				return err
			}
		}
	}

	tracking := &tracker{versions: map[string]int{}}
	c, err := rocketmq.NewPushConsumer(
		consumer.WithNsResolver(primitive.NewPassthroughResolver(nameServers)),
		consumer.WithCredentials(credentials),
		consumer.WithGroupName("orders-go-tracking"),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithConsumerOrder(true),
	)
	if err != nil {
		return err
	}
	selector := consumer.MessageSelector{Type: consumer.TAG, Expression: "placed || paid || shipped"}
	if err := c.Subscribe(topic, selector, tracking.consume); err != nil {
		return err
	}
	if err := c.Start(); err != nil {
		return err
	}
	defer c.Shutdown()

	// A real service would run until it is stopped.
	return tracking.waitFor(ctx, orderIDs, len(steps))
}

func send(ctx context.Context, p rocketmq.Producer, e event) error {
	body, err := json.Marshal(e)
	if err != nil {
		return err
	}
	message := primitive.NewMessage(topic, body).WithTag(e.Step).WithKeys([]string{e.OrderID})
	message.WithShardingKey(e.OrderID) // The same key always selects the same queue.
	result, err := p.SendSync(ctx, message)
	if err != nil {
		return fmt.Errorf("send %s: %w", e.OrderID, err)
	}
	if result.Status != primitive.SendOK {
		return fmt.Errorf("send %s: not confirmed: %v", e.OrderID, result)
	}
	return nil
}
