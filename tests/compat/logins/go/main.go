// Tries each login of a table with franz-go and with sarama. run.sh describes the table and the output.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	xdg "github.com/xdg-go/scram"
)

const patience = 30 * time.Second

type login struct {
	name, address, mechanism, user, secret string
	tls                                    *tls.Config
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func same(read []byte, written string) error {
	if string(read) != written {
		return fmt.Errorf("read %q instead of %q", read, written)
	}
	return nil
}

func franz(l login) error {
	options := []kgo.Opt{kgo.SeedBrokers(l.address), kgo.DialTLSConfig(l.tls)}
	password := scram.Auth{User: l.user, Pass: l.secret, IsToken: l.mechanism == "token"}
	switch l.mechanism {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: l.user, Pass: l.secret}.AsMechanism()))
	case "SCRAM-SHA-256", "token":
		options = append(options, kgo.SASL(password.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(password.AsSha512Mechanism()))
	case "OAUTHBEARER":
		options = append(options, kgo.SASL(oauth.Auth{Token: string(must(os.ReadFile(l.secret)))}.AsMechanism()))
	}
	client := must(kgo.NewClient(options...))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := client.Ping(ctx); err != nil {
		return err
	}
	record := &kgo.Record{Topic: l.mechanism, Value: []byte("franz-go")}
	if err := client.ProduceSync(ctx, record).FirstErr(); err != nil {
		return err
	}
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{l.mechanism: {0: kgo.NewOffset().At(record.Offset)}})
	fetches := client.PollRecords(ctx, 1)
	if err := fetches.Err(); err != nil {
		return err
	}
	return same(fetches.Records()[0].Value, "franz-go")
}

// sarama leaves SCRAM's messages and OAUTHBEARER's token to the application.
type conversation struct {
	*xdg.ClientConversation
	hash xdg.HashGeneratorFcn
}

func (c *conversation) Begin(user, password, authorizationID string) error {
	c.ClientConversation = must(c.hash.NewClient(user, password, authorizationID)).NewConversation()
	return nil
}

type tokenFile string

func (path tokenFile) Token() (*sarama.AccessToken, error) {
	token, err := os.ReadFile(string(path))
	return &sarama.AccessToken{Token: string(token)}, err
}

func withSarama(l login) error {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Metadata.Retry.Max = 0
	config.Net.TLS.Enable, config.Net.TLS.Config = true, l.tls
	sasl := &config.Net.SASL
	sasl.Enable, sasl.Mechanism = l.mechanism != "certificate", sarama.SASLMechanism(l.mechanism)
	sasl.User, sasl.Password, sasl.TokenProvider = l.user, l.secret, tokenFile(l.secret)
	hashes := map[string]xdg.HashGeneratorFcn{"SCRAM-SHA-256": xdg.SHA256, "SCRAM-SHA-512": xdg.SHA512}
	sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &conversation{hash: hashes[l.mechanism]} }
	client, err := sarama.NewClient([]string{l.address}, config)
	if err != nil {
		return err
	}
	defer client.Close()
	producer := must(sarama.NewSyncProducerFromClient(client))
	defer producer.Close()
	_, offset, err := producer.SendMessage(&sarama.ProducerMessage{Topic: l.mechanism, Value: sarama.StringEncoder("sarama")})
	if err != nil {
		return err
	}
	partition, err := must(sarama.NewConsumerFromClient(client)).ConsumePartition(l.mechanism, 0, offset)
	if err != nil {
		return err
	}
	defer partition.Close()
	select {
	case record := <-partition.Messages():
		return same(record.Value, "sarama")
	case <-time.After(patience):
		return errors.New("no record arrived")
	}
}

func report(client string, l login, err error) {
	switch {
	case err == nil:
		fmt.Println(client, l.name, "accepted")
	case errors.Is(err, kerr.SaslAuthenticationFailed), errors.Is(err, sarama.ErrSASLAuthenticationFailed),
		strings.Contains(err.Error(), "remote error: tls:"),
		// franz-go does not parse the challenge with which RFC 7628 refuses a token.
		err.Error() == "unexpected data in oauth response":
		fmt.Printf("%s %s refused %q\n", client, l.name, err)
	default:
		fmt.Printf("%s %s error %q\n", client, l.name, err)
	}
}

func main() {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile("ca.pem")))
	for line := range strings.Lines(string(must(os.ReadFile("logins")))) {
		fields := strings.Fields(line)
		l := login{fields[0], fields[1], fields[2], fields[3], fields[4], &tls.Config{RootCAs: roots}}
		if l.mechanism == "certificate" {
			l.tls.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(l.secret, l.secret))}
		}
		report("franz-go", l, franz(l))
		if l.mechanism != "token" {
			report("sarama", l, withSarama(l))
		}
	}
}
