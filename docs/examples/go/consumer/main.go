// Reads orders as a member of the group "shipping": as many as -n says, or until Ctrl-C.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

type order struct {
	Item     string `json:"item"`
	Quantity int    `json:"quantity"`
}

func header(record *kgo.Record, key string) []byte {
	for _, h := range record.Headers {
		if h.Key == key {
			return h.Value
		}
	}
	return nil
}

func main() {
	count := flag.Int("n", math.MaxInt, "stop after this many orders")
	flag.Parse()
	client, err := kgo.NewClient(
		kgo.SeedBrokers(cmp.Or(os.Getenv("OTTLA_BOOTSTRAP_SERVER"), "127.0.0.1:9092")),
		kgo.ConsumerGroup("shipping"),
		kgo.ConsumeTopics("orders"),
		kgo.DisableAutoCommit(),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx := context.Background()
	for remaining := *count; remaining > 0; {
		fetches := client.PollRecords(ctx, remaining)
		if err := fetches.Err(); err != nil {
			log.Fatal(err)
		}
		for _, record := range fetches.Records() {
			var o order
			if err := json.Unmarshal(record.Value, &o); err != nil {
				log.Fatal(err)
			}
			fmt.Printf("partition %d: %s ordered %d x %s (from %s)\n",
				record.Partition, record.Key, o.Quantity, o.Item, header(record, "source"))
			remaining--
		}
		// Committing after the work means that a crash repeats records, and never skips one.
		if err := client.CommitUncommittedOffsets(ctx); err != nil {
			log.Fatal(err)
		}
	}
}
