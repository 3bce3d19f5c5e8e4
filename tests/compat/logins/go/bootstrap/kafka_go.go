package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/scram"
)

// kafka-go asks its bootstrap servers for all metadata, as long as it runs.
func withKafkaGo(addresses []string, topic string) {
	ctx := context.Background()
	var login sasl.Mechanism
	if tlsConfig() != nil {
		login = must(scram.Mechanism(scram.SHA512, "admin", os.Getenv("ADMIN_PASSWORD")))
	}
	transport := func() *kafka.Transport { return &kafka.Transport{TLS: tlsConfig(), SASL: login} }
	client := func() *kafka.Client { return &kafka.Client{Addr: kafka.TCP(addresses...), Transport: transport()} }

	created := kafka.TopicConfig{Topic: topic + "-created", NumPartitions: 2, ReplicationFactor: 1}
	check(must(client().CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{created}})).Errors[created.Topic])

	// The broker creates this topic. The writer leaves it to the application to try again until it has a leader.
	writer := &kafka.Writer{
		Addr: kafka.TCP(addresses...), Transport: transport(), Topic: topic, AllowAutoTopicCreation: true,
		RequiredAcks: kafka.RequireAll, BatchSize: 1,
	}
	write := func() error { return writer.WriteMessages(ctx, kafka.Message{Value: []byte("one")}) }
	err := write()
	for errors.Is(err, kafka.LeaderNotAvailable) || errors.Is(err, kafka.UnknownTopicOrPartition) {
		err = write()
	}
	check(err)

	dialer := &kafka.Dialer{TLS: tlsConfig(), SASLMechanism: login}
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: addresses, Dialer: dialer, GroupID: topic, Topic: topic})
	message := must(reader.FetchMessage(ctx))
	if string(message.Value) != "one" {
		panic("read " + string(message.Value))
	}
	check(reader.CommitMessages(ctx, message))
	if groups := must(client().ListGroups(ctx, &kafka.ListGroupsRequest{})).Groups; len(groups) != 1 {
		panic(fmt.Sprint("listed ", groups))
	}
}
