// Command orders sends a plain, an ordered, a delayed and a transactional message, and consumes them.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"github.com/apache/rocketmq-clients/golang/v5/credentials"
	protocol "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"example/grpc/orders/connection"
)

const (
	placed    = "Orders-go-placed"
	steps     = "Orders-go-steps"
	reminders = "Orders-go-reminders"
	refunds   = "Orders-go-refunds"
)

var (
	// The first outcome of each refund. A real service keeps it in a database that all its instances share.
	outcomes sync.Map
	mailed   = make(chan string, 100)
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	if err := connection.Configure(os.Getenv("MQ_CA")); err != nil {
		return err
	}

	all := map[string]*rmq.FilterExpression{placed: rmq.SUB_ALL, reminders: rmq.SUB_ALL, refunds: rmq.SUB_ALL}
	producer, err1 := rmq.NewProducer(config(""), rmq.WithTopics(placed, steps, reminders, refunds),
		rmq.WithTransactionChecker(&rmq.TransactionChecker{Check: check}))
	mails, err2 := rmq.NewPushConsumer(config("orders-go-mails"), rmq.WithPushSubscriptionExpressions(all),
		rmq.WithPushMessageListener(&rmq.FuncMessageListener{Consume: consume}))
	tracker, err3 := rmq.NewSimpleConsumer(config("orders-go-steps"), rmq.WithSimpleAwaitDuration(20*time.Second),
		rmq.WithSimpleSubscriptionExpressions(map[string]*rmq.FilterExpression{steps: rmq.SUB_ALL}))
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	for _, c := range []client{producer, mails, tracker} {
		c.SetRequestTimeout(10 * time.Second)
		if err := c.Start(); err != nil {
			return err
		}
		defer c.GracefulStop()
	}

	suffix := fmt.Sprint("-", time.Now().UnixMilli())
	if err := sendAll(ctx, producer, suffix); err != nil {
		return err
	}

	// A real service would run until it is stopped.
	if err := trackUntilDelivered(ctx, tracker, "lamp"+suffix); err != nil {
		return err
	}
	return awaitMails(ctx, map[string]bool{"book" + suffix: true, "sofa" + suffix: true, "desk" + suffix: true})
}

type client interface {
	SetRequestTimeout(time.Duration)
	Start() error
	GracefulStop() error
}

func config(group string) *rmq.Config {
	return &rmq.Config{
		Endpoint:      cmp.Or(os.Getenv("MQ_ENDPOINTS"), "127.0.0.1:8081"),
		ConsumerGroup: group,
		Credentials:   &credentials.SessionCredentials{AccessKey: os.Getenv("MQ_USER"), AccessSecret: os.Getenv("MQ_PASSWORD")},
	}
}

func event(topic, order, text string) *rmq.Message {
	message := &rmq.Message{Topic: topic, Body: []byte(text)}
	message.SetKeys(order)
	return message
}

func sendAll(ctx context.Context, producer rmq.Producer, suffix string) error {
	messages := []*rmq.Message{event(placed, "book"+suffix, "placed")}
	for _, text := range []string{"packed", "shipped", "delivered"} {
		step := event(steps, "lamp"+suffix, text)
		step.SetMessageGroup("lamp" + suffix) // The messages of one group keep their order.
		messages = append(messages, step)
	}
	for _, message := range messages {
		if _, err := producer.Send(ctx, message); err != nil {
			return err
		}
	}

	reminder := event(reminders, "sofa"+suffix, "reminded")
	reminder.SetDelayTimestamp(time.Now().Add(3 * time.Second))
	if _, err := producer.Send(ctx, reminder); err != nil {
		return err
	}

	return errors.Join(refund(ctx, producer, "piano"+suffix, rmq.ROLLBACK), refund(ctx, producer, "desk"+suffix, rmq.COMMIT))
}

func refund(ctx context.Context, producer rmq.Producer, order string, outcome rmq.TransactionResolution) error {
	transaction := producer.BeginTransaction()
	if _, err := producer.SendWithTransaction(ctx, event(refunds, order, "refunded"), transaction); err != nil {
		return err
	}
	if saveIfAbsent(order, outcome) == rmq.COMMIT { // The local transaction.
		return transaction.Commit()
	}
	fmt.Printf("%s: rolled back\n", order)
	return transaction.RollBack()
}

func check(message *rmq.MessageView) rmq.TransactionResolution {
	// Saving the rollback keeps a slow local transaction from committing after it.
	return saveIfAbsent(orderOf(message), rmq.ROLLBACK)
}

func saveIfAbsent(order string, outcome rmq.TransactionResolution) rmq.TransactionResolution {
	saved, _ := outcomes.LoadOrStore(order, outcome)
	return saved.(rmq.TransactionResolution)
}

func consume(message *rmq.MessageView) rmq.ConsumerResult {
	if err := mail(message); err != nil {
		fmt.Printf("%s: attempt %d failed: %v\n", orderOf(message), message.GetDeliveryAttempt(), err)
		return rmq.FAILURE
	}
	return rmq.SUCCESS
}

func mail(message *rmq.MessageView) error {
	text := string(message.GetBody())
	if text == "placed" && message.GetDeliveryAttempt() == 1 {
		return errors.New("the mail server timed out")
	}
	if text == "reminded" {
		text += fmt.Sprintf(" after %.0f s", time.Since(*message.GetBornTimestamp()).Seconds())
	}
	fmt.Printf("%s: %s\n", orderOf(message), text)
	mailed <- orderOf(message)
	return nil
}

func trackUntilDelivered(ctx context.Context, tracker rmq.SimpleConsumer, order string) error {
	for seen := map[string]bool{}; !seen[order+": delivered"]; {
		messages, err := tracker.Receive(ctx, 16, 30*time.Second)
		if status, ok := errors.AsType[*rmq.ErrRpcStatus](err); ok && status.Code == int32(protocol.Code_MESSAGE_NOT_FOUND) {
			continue // This client reports an empty response as an error.
		}
		if err != nil {
			return err
		}
		for _, message := range messages {
			step := fmt.Sprintf("%s: %s", orderOf(message), message.GetBody())
			fmt.Println(step)
			if err := tracker.Ack(ctx, message); err != nil {
				return err
			}
			seen[step] = true
		}
	}
	return nil
}

func awaitMails(ctx context.Context, waiting map[string]bool) error {
	for len(waiting) > 0 {
		select {
		case order := <-mailed:
			delete(waiting, order)
		case <-ctx.Done():
			return fmt.Errorf("no mail for %v: %w", waiting, ctx.Err())
		}
	}
	return nil
}

func orderOf(message *rmq.MessageView) string {
	return strings.Join(message.GetKeys(), " ")
}
