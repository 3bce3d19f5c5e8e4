package main

import (
	"context"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func withFranz(addresses []string, topic string) {
	ctx := context.Background()
	client := func(options ...kgo.Opt) *kgo.Client {
		if secure := tlsConfig(); secure != nil {
			login := scram.Auth{User: "admin", Pass: os.Getenv("ADMIN_PASSWORD")}
			options = append(options, kgo.DialTLSConfig(secure), kgo.SASL(login.AsSha512Mechanism()))
		}
		return must(kgo.NewClient(append(options, kgo.SeedBrokers(addresses...))...))
	}
	// Any broker may serve this request, so it goes to a bootstrap server.
	check(kerr.ErrorForCode(must(kmsg.NewPtrDescribeClientQuotasRequest().RequestWith(ctx, client())).ErrorCode))

	// The broker creates this topic.
	check(client(kgo.AllowAutoTopicCreation()).ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("one")}).FirstErr())

	consumer := client(kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic))
	fetches := consumer.PollRecords(ctx, 1)
	check(fetches.Err())
	if value := string(fetches.Records()[0].Value); value != "one" {
		panic("read " + value)
	}
	check(consumer.CommitUncommittedOffsets(ctx))
	if groups := must(kmsg.NewPtrListGroupsRequest().RequestWith(ctx, client())).Groups; len(groups) != 1 {
		panic(fmt.Sprint("listed ", groups))
	}
}
