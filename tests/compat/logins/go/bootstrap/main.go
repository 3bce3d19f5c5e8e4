// sarama, franz-go or kafka-go produces, consumes in a group and administers, each with a new client. This belongs to
// tests/compat/bootstrap, and is here because this module pins the clients.
//
// usage: bootstrap sarama|franz-go|kafka-go HOST:PORT,…
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/IBM/sarama"
	xdg "github.com/xdg-go/scram"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// Nil if the cluster is open.
func tlsConfig() *tls.Config {
	if os.Getenv("CA_FILE") == "" {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("CA_FILE"))))
	return &tls.Config{RootCAs: roots}
}

// sarama leaves SCRAM's messages to the application.
type conversation struct{ *xdg.ClientConversation }

func (c *conversation) Begin(user, password, authorizationID string) error {
	c.ClientConversation = must(xdg.SHA512.NewClient(user, password, authorizationID)).NewConversation()
	return nil
}

func config() *sarama.Config {
	config := sarama.NewConfig()
	config.Version = sarama.V3_6_0_0
	config.Metadata.Retry.Max = 100
	config.Producer.Return.Successes = true
	config.Producer.Transaction.Retry.Max = 600
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	if secure := tlsConfig(); secure != nil {
		config.Net.TLS.Enable, config.Net.TLS.Config = true, secure
		sasl := &config.Net.SASL
		sasl.Enable, sasl.Mechanism = true, sarama.SASLTypeSCRAMSHA512
		sasl.User, sasl.Password = "admin", os.Getenv("ADMIN_PASSWORD")
		sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &conversation{} }
	}
	return config
}

// Reads until it has two values.
type reader struct{ values []string }

func (*reader) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*reader) Cleanup(sarama.ConsumerGroupSession) error { return nil }
func (r *reader) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		session.MarkMessage(message, "")
		if r.values = append(r.values, string(message.Value)); len(r.values) == 2 {
			break
		}
	}
	return nil
}

func main() {
	clients := map[string]func([]string, string){"sarama": withSarama, "franz-go": withFranz, "kafka-go": withKafkaGo}
	clients[os.Args[1]](strings.Split(os.Args[2], ","), fmt.Sprint("first-", os.Getpid()))
}

func withSarama(addresses []string, topic string) {
	send := func(producer sarama.SyncProducer, value string) {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(value)})
		check(err)
	}
	admin := must(sarama.NewClusterAdmin(addresses, config()))
	check(admin.CreateTopic(topic+"-created", &sarama.TopicDetail{NumPartitions: 2, ReplicationFactor: 1}, false))

	// The broker creates this topic.
	send(must(sarama.NewSyncProducer(addresses, config())), "one")

	transactional := config()
	transactional.Producer.Idempotent, transactional.Producer.RequiredAcks = true, sarama.WaitForAll
	transactional.Producer.Transaction.ID, transactional.Net.MaxOpenRequests = topic, 1
	producer := must(sarama.NewSyncProducer(addresses, transactional))
	check(producer.BeginTxn())
	send(producer, "two")
	check(producer.CommitTxn())

	group, read := must(sarama.NewConsumerGroup(addresses, topic, config())), &reader{}
	for len(read.values) < 2 {
		check(group.Consume(context.Background(), []string{topic}, read))
	}
	if !slices.Equal(read.values, []string{"one", "two"}) {
		panic(fmt.Sprint("read ", read.values))
	}
	if _, found := must(must(sarama.NewClusterAdmin(addresses, config())).ListConsumerGroups())[topic]; !found {
		panic("the group is not listed")
	}
}
