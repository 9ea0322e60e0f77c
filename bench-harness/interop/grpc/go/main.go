// Command agent drives the Go gRPC client as ../table/agent.py tells it. With -configure, it has the example's connection settings.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"github.com/apache/rocketmq-clients/golang/v5/credentials"
	protocol "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"

	"example/grpc/orders/connection"
)

type object = map[string]any

type command struct {
	ID, DueMs                                       int64
	Op, Client, Topic, Group, Filter, Answer        string
	Endpoints, Namespace, User, Secret, Transaction string
	Tag, MessageGroup                               *string
	SQL                                             bool
	Attempts                                        int32
	TimeoutSeconds, Seconds, Handle                 int64
	Body                                            []byte
	Keys, Topics                                    []string
	Properties                                      map[string]string
}

type client interface {
	SetRequestTimeout(time.Duration)
	Start() error
	GracefulStop() error
}

var (
	clients, received, questions sync.Map
	numbers                      atomic.Int64
	output                       sync.Mutex
	ctx                          = context.Background()
)

func emit(line object) {
	output.Lock()
	defer output.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		log.Fatal(err)
	}
}

func lookUp[T any](table *sync.Map, key any) T {
	value, _ := table.Load(key)
	return value.(T)
}

func millis(at *time.Time) any {
	if at == nil {
		return nil
	}
	return at.UnixMilli()
}

func describe(m *rmq.MessageView) object {
	return object{
		"id": m.GetMessageId(), "topic": m.GetTopic(), "body": m.GetBody(), "tag": m.GetTag(), "keys": m.GetKeys(),
		"properties": m.GetProperties(), "messageGroup": m.GetMessageGroup(), "attempt": m.GetDeliveryAttempt(),
		"bornMs": millis(m.GetBornTimestamp()), "dueMs": millis(m.GetDeliveryTimestamp()),
	}
}

func ask(name string, m *rmq.MessageView) string {
	number, answer := numbers.Add(1), make(chan string)
	questions.Store(number, answer)
	defer questions.Delete(number)
	emit(object{"question": number, "client": name, "message": describe(m)})
	return <-answer
}

func create(c command) (client, error) {
	config := &rmq.Config{Endpoint: c.Endpoints, NameSpace: c.Namespace, ConsumerGroup: c.Group}
	if c.User != "" {
		config.Credentials = &credentials.SessionCredentials{AccessKey: c.User, AccessSecret: c.Secret}
	}
	filters := map[string]*rmq.FilterExpression{c.Topic: rmq.NewFilterExpression(c.Filter)}
	if c.SQL {
		filters[c.Topic] = rmq.NewFilterExpressionWithType(c.Filter, rmq.SQL92)
	}
	switch c.Op {
	case "producer":
		check := func(m *rmq.MessageView) rmq.TransactionResolution {
			return map[string]rmq.TransactionResolution{"yes": rmq.COMMIT, "no": rmq.UNKNOWN}[ask(c.Client, m)]
		}
		return rmq.NewProducer(config, rmq.WithTopics(c.Topics...), rmq.WithMaxAttempts(c.Attempts), rmq.WithTransactionChecker(&rmq.TransactionChecker{Check: check}))
	case "simple":
		return rmq.NewSimpleConsumer(config, rmq.WithSimpleSubscriptionExpressions(filters), rmq.WithSimpleAwaitDuration(seconds(c.Seconds)))
	default:
		consume := func(m *rmq.MessageView) rmq.ConsumerResult {
			return map[string]rmq.ConsumerResult{"yes": rmq.SUCCESS, "no": rmq.FAILURE}[ask(c.Client, m)]
		}
		return rmq.NewPushConsumer(config, rmq.WithPushSubscriptionExpressions(filters), rmq.WithPushMessageListener(&rmq.FuncMessageListener{Consume: consume}))
	}
}

func start(c command) error {
	created, err := create(c)
	if err != nil {
		return err
	}
	created.SetRequestTimeout(seconds(c.TimeoutSeconds))
	clients.Store(c.Client, created)
	return created.Start()
}

func send(c command) (any, error) {
	producer := lookUp[rmq.Producer](&clients, c.Client)
	message := &rmq.Message{Topic: c.Topic, Body: c.Body, Tag: c.Tag}
	message.SetKeys(c.Keys...)
	for key, value := range c.Properties {
		message.AddProperty(key, value)
	}
	if c.MessageGroup != nil {
		message.SetMessageGroup(*c.MessageGroup)
	}
	if c.DueMs != 0 {
		message.SetDelayTimestamp(time.UnixMilli(c.DueMs))
	}
	var receipts []*rmq.SendReceipt
	var err error
	transaction := producer.BeginTransaction()
	if c.Transaction == "" {
		receipts, err = producer.Send(ctx, message)
	} else {
		receipts, err = producer.SendWithTransaction(ctx, message, transaction)
	}
	if err != nil {
		return nil, err
	}
	switch c.Transaction {
	case "commit":
		err = transaction.Commit()
	case "rollback":
		err = transaction.RollBack()
	}
	return receipts[0].MessageID, err
}

func receive(c command) (any, error) {
	messages, err := lookUp[rmq.SimpleConsumer](&clients, c.Client).Receive(ctx, 16, seconds(c.Seconds))
	if status, ok := errors.AsType[*rmq.ErrRpcStatus](err); ok && status.Code == int32(protocol.Code_MESSAGE_NOT_FOUND) {
		err = nil
	}
	described := []object{}
	for _, message := range messages {
		handle, fields := numbers.Add(1), describe(message)
		received.Store(handle, message)
		fields["handle"] = handle
		described = append(described, fields)
	}
	return described, err
}

func seconds(count int64) time.Duration { return time.Duration(count) * time.Second }

func execute(c command) (any, error) {
	switch c.Op {
	case "producer", "simple", "push":
		return nil, start(c)
	case "send":
		return send(c)
	case "receive":
		return receive(c)
	case "ack":
		return nil, lookUp[rmq.SimpleConsumer](&clients, c.Client).Ack(ctx, lookUp[*rmq.MessageView](&received, c.Handle))
	case "hide":
		message := lookUp[*rmq.MessageView](&received, c.Handle)
		return nil, lookUp[rmq.SimpleConsumer](&clients, c.Client).ChangeInvisibleDuration(message, seconds(c.Seconds))
	case "close":
		return nil, lookUp[client](&clients, c.Client).GracefulStop()
	}
	return nil, errors.New("unknown command " + c.Op)
}

func main() {
	configure := flag.Bool("configure", false, "use the example's connection settings")
	flag.Parse()
	if *configure {
		if err := connection.Configure(""); err != nil {
			log.Fatal(err)
		}
	}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c command
		if err := input.Decode(&c); err != nil {
			log.Fatal(err)
		}
		if c.Op == "answer" {
			lookUp[chan string](&questions, c.ID) <- c.Answer
			continue
		}
		go func() {
			if result, err := execute(c); err != nil {
				emit(object{"id": c.ID, "error": err.Error()})
			} else {
				emit(object{"id": c.ID, "result": result})
			}
		}()
	}
}
