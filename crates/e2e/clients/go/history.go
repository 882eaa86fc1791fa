// Workload of the fault tests for franz-go, see ../README.md.
package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func history(bootstrap, topic, pauseMs string) {
	pause, err := time.ParseDuration(pauseMs + "ms")
	check(err)
	seeds, running := kgo.SeedBrokers(strings.Split(bootstrap, ",")...), untilInputEnds()
	modes := map[string][]kgo.Opt{"plain": {kgo.DisableIdempotentWrite()}, "idempotent": {}, "transactional": {kgo.TransactionalID(topic)}}
	for mode, options := range modes {
		client, err := kgo.NewClient(append(options, seeds, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
		check(err)
		go produceRounds(running, client, mode, pause)
	}
	go consumeRounds(seeds, topic)
	<-running.Done()
	time.Sleep(5 * time.Minute)
}

// succeeded reports an error that has reached the application.
func succeeded(what string, err error) bool {
	if err != nil {
		write(map[string]any{"error": fmt.Sprintf("%s: %v", what, err)})
	}
	return err == nil
}

func produceRounds(running context.Context, client *kgo.Client, mode string, pause time.Duration) {
	ctx, number := context.Background(), 0
	for ; running.Err() == nil; number++ {
		value := fmt.Sprintf("%s %d", mode, number)
		if mode == "transactional" && !succeeded(value, client.BeginTransaction()) {
			return
		}
		for partition := range int32(3) {
			client.Produce(ctx, &kgo.Record{Partition: partition, Value: []byte(value)}, func(one *kgo.Record, err error) {
				if succeeded(value, err) {
					write(map[string]any{"acked": value, "partition": partition, "offset": one.Offset})
				}
			})
		}
		if mode == "transactional" {
			check(client.Flush(ctx))
			commits := number%3 != 2
			if succeeded(value, client.EndTransaction(ctx, kgo.TransactionEndTry(commits))) && commits {
				write(map[string]any{"committed": value})
			}
		}
		time.Sleep(pause)
	}
	check(client.Flush(ctx))
	write(map[string]any{"done": mode, "rounds": number})
}

func consumeRounds(seeds kgo.Opt, topic string) {
	client, err := kgo.NewClient(seeds, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { write(map[string]any{"assigned": true}) }))
	check(err)
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { succeeded("consumer", err) })
		fetches.EachRecord(func(one *kgo.Record) {
			write(map[string]any{"read": string(one.Value), "partition": one.Partition, "offset": one.Offset})
		})
	}
}
