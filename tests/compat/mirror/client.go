// An application that moves between clusters, with franz-go. client.py describes its input and output.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const timeout = 60 * time.Second

var (
	topic        = os.Args[1]
	lock         sync.Mutex
	acknowledged = map[string]bool{}
	read         = map[string]bool{}
	number       int
	duplicates   int
	failures     int
)

func note(err error) {
	lock.Lock()
	defer lock.Unlock()
	failures++
	fmt.Fprintln(os.Stderr, "error:", err)
}

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(options...)
	if err != nil {
		panic(err)
	}
	return client
}

func produce(running context.Context, seeds kgo.Opt) {
	client := connect(seeds)
	defer client.Close()
	var first sync.Once
	for ; running.Err() == nil; number++ {
		value := []byte(strconv.Itoa(number))
		record := &kgo.Record{Topic: topic, Key: value, Value: value}
		client.Produce(context.Background(), record, func(record *kgo.Record, err error) {
			if err != nil {
				note(err)
				return
			}
			lock.Lock()
			acknowledged[string(record.Value)] = true
			lock.Unlock()
			first.Do(func() { fmt.Println("producing") })
		})
		time.Sleep(5 * time.Millisecond)
	}
	flushing, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := client.Flush(flushing); err != nil {
		note(err)
	}
}

func consume(running context.Context, seeds kgo.Opt) {
	client := connect(seeds, kgo.ConsumerGroup(topic+"-readers"), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer client.Close()
	var first sync.Once
	for running.Err() == nil {
		fetches := client.PollFetches(running)
		fetches.EachError(func(_ string, _ int32, err error) {
			if !errors.Is(err, context.Canceled) {
				note(err)
			}
		})
		fetches.EachRecord(func(record *kgo.Record) {
			lock.Lock()
			if read[string(record.Value)] {
				duplicates++
			}
			read[string(record.Value)] = true
			lock.Unlock()
			first.Do(func() { fmt.Println("consuming") })
		})
	}
	// By itself, franz-go commits only what the poll before the last one returned.
	if err := client.CommitUncommittedOffsets(context.Background()); err != nil {
		note(err)
	}
}

type task struct {
	work    func(context.Context, kgo.Opt)
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func (t *task) stop() {
	if t.cancel != nil {
		t.cancel()
	}
	t.running.Wait()
}

func (t *task) move(bootstrap string) {
	t.stop()
	running, cancel := context.WithCancel(context.Background())
	t.cancel = cancel
	t.running.Go(func() { t.work(running, kgo.SeedBrokers(strings.Split(bootstrap, ",")...)) })
}

func lost() int {
	lock.Lock()
	defer lock.Unlock()
	count := 0
	for value := range acknowledged {
		if !read[value] {
			count++
		}
	}
	return count
}

func main() {
	tasks := map[string]*task{"produce": {work: produce}, "consume": {work: consume}}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
		tasks[words[0]].move(words[1])
	}
	tasks["produce"].stop()
	for end := time.Now().Add(timeout); lost() > 0 && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
	}
	tasks["consume"].stop()
	fmt.Printf("acknowledged %d lost %d duplicates %d errors %d\n", len(acknowledged), lost(), duplicates, failures)
}
