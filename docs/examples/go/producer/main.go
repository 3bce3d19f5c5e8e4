// Writes three orders as JSON, with the customer as the key and a header.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

type order struct {
	Item     string `json:"item"`
	Quantity int    `json:"quantity"`
}

func record(customer string, o order) *kgo.Record {
	value, err := json.Marshal(o)
	if err != nil {
		log.Fatal(err)
	}
	return &kgo.Record{
		Topic:   "orders",
		Key:     []byte(customer),
		Value:   value,
		Headers: []kgo.RecordHeader{{Key: "source", Value: []byte("go")}},
	}
}

func main() {
	client, err := kgo.NewClient(kgo.SeedBrokers(cmp.Or(os.Getenv("OTTLA_BOOTSTRAP_SERVER"), "127.0.0.1:9092")))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	// ProduceSync waits for the broker's answers. Produce takes a callback instead.
	results := client.ProduceSync(context.Background(),
		record("ada", order{"teapot", 1}),
		record("grace", order{"cup", 6}),
		record("ada", order{"saucer", 2}),
	)
	if err := results.FirstErr(); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("wrote %d orders\n", len(results))
}
