// Two members of a group read a topic with franz-go, then one leaves and the other takes over its partitions.
//
// usage: compat HOST:PORT classic|consumer|transactions
package main

import (
	"context"
	"fmt"
	"math/rand"
	"os"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const partitions, records, timeout = 6, 3000, 30 * time.Second

var codecs = []kgo.CompressionCodec{
	kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
}

func must(what string, err error) {
	if err != nil {
		fmt.Printf("FAILED %s: %v\n", what, err)
		os.Exit(1)
	}
}

func check(what string, holds bool) {
	if !holds {
		must(what, fmt.Errorf("failed"))
	}
}

func connect(address string, options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(address)}, options...)...)
	must("a client", err)
	return client
}

func create(ctx context.Context, address, topic string) {
	client := connect(address)
	defer client.Close()
	request := kmsg.NewPtrCreateTopicsRequest()
	wanted := kmsg.NewCreateTopicsRequestTopic()
	wanted.Topic, wanted.NumPartitions, wanted.ReplicationFactor = topic, partitions, 1
	request.Topics = append(request.Topics, wanted)
	response, err := request.RequestWith(ctx, client)
	must("create a topic", err)
	check("create a topic", response.Topics[0].ErrorCode == 0)
}

// produce sends the numbers in [from, to), distributed over all codecs.
func produce(ctx context.Context, address, topic string, from, to int) {
	for which, codec := range codecs {
		client := connect(address, kgo.ProducerBatchCompression(codec), kgo.DefaultProduceTopic(topic),
			kgo.RecordPartitioner(kgo.ManualPartitioner()))
		for number := from + which; number < to; number += len(codecs) {
			record := &kgo.Record{Partition: int32(number % partitions), Value: []byte(strconv.Itoa(number))}
			client.Produce(ctx, record, func(_ *kgo.Record, err error) { must("produce", err) })
		}
		must("flush", client.Flush(ctx))
		client.Close()
	}
}

// A member reads and commits until its context is cancelled.
type member struct {
	client *kgo.Client
	read   chan int
	owned  chan int
	leave  context.CancelFunc
	left   chan struct{}
}

func join(address, topic, group, protocol string) *member {
	m := &member{read: make(chan int, 10*records), owned: make(chan int, 1000), left: make(chan struct{})}
	owned := 0
	change := func(sign int) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, changed map[string][]int32) {
			owned += sign * len(changed[topic])
			m.owned <- owned
		}
	}
	options := []kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.HeartbeatInterval(300 * time.Millisecond),
		kgo.OnPartitionsAssigned(change(1)), kgo.OnPartitionsRevoked(change(-1)), kgo.OnPartitionsLost(change(-1)),
	}
	if protocol == "consumer" {
		options = append(options, kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer()))
	} else {
		options = append(options, kgo.Balancers(kgo.CooperativeStickyBalancer()))
	}
	m.client = connect(address, options...)
	var ctx context.Context
	ctx, m.leave = context.WithCancel(context.Background())
	go m.run(ctx)
	return m
}

func (m *member) run(ctx context.Context) {
	for ctx.Err() == nil {
		fetches := m.client.PollFetches(ctx)
		fetches.EachRecord(func(record *kgo.Record) {
			number, err := strconv.Atoi(string(record.Value))
			must("a record's value", err)
			m.read <- number
		})
		// Fails during a rebalance; the next commit covers these offsets.
		_ = m.client.CommitUncommittedOffsets(context.Background())
	}
	m.client.Close()
	close(m.left)
}

// until waits until the member owns this many partitions.
func (m *member) until(what string, wanted int) {
	deadline := time.After(timeout)
	for {
		select {
		case owned := <-m.owned:
			if owned == wanted {
				return
			}
		case <-deadline:
			must(what, fmt.Errorf("timed out after %v", timeout))
		}
	}
}

func readAll(what string, seen map[int]bool, wanted int, members ...*member) {
	deadline := time.Now().Add(timeout)
	for len(seen) < wanted {
		if time.Now().After(deadline) {
			must(what, fmt.Errorf("read %d of %d records in %v", len(seen), wanted, timeout))
		}
		for _, m := range members {
			select {
			case number := <-m.read:
				seen[number] = true
			case <-time.After(time.Millisecond):
			}
		}
	}
}

func committed(ctx context.Context, address, topic, group string) (sum int64) {
	client := connect(address)
	defer client.Close()
	request := kmsg.NewPtrOffsetFetchRequest()
	request.Group = group
	one := kmsg.NewOffsetFetchRequestGroup()
	one.Group = group
	request.Groups = append(request.Groups, one)
	response, err := request.RequestWith(ctx, client)
	must("fetch offsets", err)
	for _, group := range response.Groups {
		check("fetch offsets", group.ErrorCode == 0)
		for _, topic := range group.Topics {
			for _, partition := range topic.Partitions {
				sum += partition.Offset
			}
		}
	}
	return sum
}

// franz-go sends these requests to each broker and bootstrap server in turn.
func describe(ctx context.Context, address string) {
	client := connect(address)
	defer client.Close()
	_, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	must("metadata", err)
	for range 4 {
		_, err := kmsg.NewPtrDescribeClientQuotasRequest().RequestWith(ctx, client)
		must("describe quotas", err)
	}
}

func main() {
	address, protocol := os.Args[1], os.Args[2]
	if protocol == "transactions" {
		transactions(address)
		return
	}
	began, ctx := time.Now(), context.Background()
	topic := fmt.Sprintf("go-%s-%d", protocol, rand.Int31())
	group := "group-of-" + topic
	create(ctx, address, topic)
	describe(ctx, address)
	produce(ctx, address, topic, 0, records)
	seen := map[int]bool{}
	one := join(address, topic, group, protocol)
	one.until("the first member owns all partitions", partitions)
	two := join(address, topic, group, protocol)
	two.until("the second member owns half of the partitions", partitions/2)
	readAll("all records are read", seen, records, one, two)
	two.leave()
	<-two.left
	one.until("the first member owns all partitions again", partitions)
	produce(ctx, address, topic, records, 2*records)
	readAll("the later records are read", seen, 2*records, one, two)
	one.leave()
	<-one.left
	check("all offsets are committed", committed(ctx, address, topic, group) == 2*records)
	fmt.Printf("franz-go %s: %d records, %.1f s\n", protocol, len(seen), time.Since(began).Seconds())
}
