// Workload of the fault tests for franz-go, see ../README.md.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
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
			endTransaction(client, value, number%3 != 2)
		}
		time.Sleep(pause)
	}
	check(client.Flush(ctx))
	write(map[string]any{"done": mode, "rounds": number})
}

// isRefused notes a refused connection. franz-go passes it on if it asks a dead node for the coordinator twice in a row,
// which no broker can prevent.
func isRefused(what string, err error) bool {
	refused := errors.Is(err, syscall.ECONNREFUSED)
	if refused {
		fmt.Fprintf(os.Stderr, "tolerated in franz-go: %s: %v\n", what, err)
	}
	return refused
}

// A commit without an answer counts as done if the consumer reads one of its records.
var unconfirmed, consumed sync.Map

func note(value string, own, other *sync.Map) {
	own.Store(value, true)
	if _, isInBoth := other.Load(value); isInBoth {
		write(map[string]any{"committed": value})
	}
}

func endTransaction(client *kgo.Client, value string, commits bool) {
	err := client.EndTransaction(context.Background(), kgo.TransactionEndTry(commits))
	if commits && err == nil {
		write(map[string]any{"committed": value})
	} else if commits {
		note(value, &unconfirmed, &consumed)
	}
	for isRefused(value, err) {
		time.Sleep(100 * time.Millisecond)
		err = client.EndTransaction(context.Background(), kgo.TryAbort)
	}
	succeeded(value, err)
}

func consumeRounds(seeds kgo.Opt, topic string) {
	client, err := kgo.NewClient(seeds, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		// franz-go 1.22 passes a hidden marker without taking its leader epoch, and reports lost records at the next change of leader.
		kgo.KeepControlRecords(),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { write(map[string]any{"assigned": true}) }))
	check(err)
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) {
			if !isRefused("consumer", err) {
				succeeded("consumer", err)
			}
		})
		fetches.EachRecord(func(one *kgo.Record) {
			if one.Attrs.IsControl() {
				return
			}
			note(string(one.Value), &consumed, &unconfirmed)
			write(map[string]any{"read": string(one.Value), "partition": one.Partition, "offset": one.Offset})
		})
	}
}
