// Client program for franz-go, see ../README.md.
package main

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

type franz struct{}

func fromFranz(from *kgo.Record) record {
	headers := make([]header, 0, len(from.Headers))
	for _, one := range from.Headers {
		headers = append(headers, header(one))
	}
	return record{Partition: from.Partition, Offset: from.Offset, Key: from.Key, Value: from.Value, Headers: headers, Timestamp: from.Timestamp.UnixMilli()}
}

func franzCodec(name string) kgo.CompressionCodec {
	return map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}[name]
}

func (franz) produce(bootstrap string, pairs []string) {
	batches := map[string][]*kgo.Record{}
	// The default limit of a topic, or the size of the largest record with its batch overhead.
	largest := 1_040_000
	for _, one := range lines(pairs[0]) {
		out := &kgo.Record{Topic: one.Topic, Partition: one.Partition, Timestamp: time.UnixMilli(one.Timestamp), Key: one.Key, Value: one.Value}
		for _, header := range one.Headers {
			out.Headers = append(out.Headers, kgo.RecordHeader(header))
		}
		batches[out.Topic] = append(batches[out.Topic], out)
		largest = max(largest, len(out.Key)+len(out.Value)+10_000)
	}
	for at := 0; at < len(pairs); at += 2 {
		client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ProducerBatchCompression(franzCodec(pairs[at+1])),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(int32(largest)), kgo.ProducerLinger(20*time.Millisecond))
		check(err)
		check(client.ProduceSync(context.Background(), batches[pairs[at]]...).FirstErr())
		client.Close()
	}
}

func (franz) consume(bootstrap string, pairs []string) {
	left := counts(pairs)
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(slices.Collect(maps.Keys(left.of))...), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxPartitionBytes(4_000_000))
	check(err)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	for left.all > 0 {
		fetches := client.PollFetches(ctx)
		check(fetches.Err0())
		fetches.EachRecord(func(one *kgo.Record) { left.take(one.Topic, fromFranz(one)) })
	}
	client.Close()
}

func (franz) group(bootstrap, topic, name string) {
	held := map[int32]bool{}
	changed := func(partitions []int32, holds bool) {
		for _, partition := range partitions {
			held[partition] = holds
		}
		now := []int32{}
		for partition, holds := range held {
			if holds {
				now = append(now, partition)
			}
		}
		slices.Sort(now)
		write(map[string]any{"assigned": now})
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(topic), kgo.ConsumerGroup(name),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, assigned map[string][]int32) { changed(assigned[topic], true) }),
		kgo.OnPartitionsRevoked(func(_ context.Context, _ *kgo.Client, revoked map[string][]int32) { changed(revoked[topic], false) }))
	check(err)
	for ctx := untilInputEnds(); ctx.Err() == nil; {
		polled, stop := context.WithTimeout(ctx, 200*time.Millisecond)
		fetches := client.PollFetches(polled)
		stop()
		fetches.EachRecord(func(one *kgo.Record) {
			write(fromFranz(one))
			check(client.CommitRecords(context.Background(), one))
		})
		client.AllowRebalance()
	}
	client.CloseAllowingRebalance()
}

func (franz) admin(bootstrap, topic string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap))
	check(err)
	admin, ctx := kadm.NewClient(client), context.Background()
	count := func() int {
		listed, err := admin.ListTopics(ctx, topic)
		check(err)
		return len(listed[topic].Partitions)
	}
	created, err := admin.CreateTopics(ctx, 3, 1, nil, topic)
	check(err)
	check(created[topic].Err)
	write(map[string]any{"partitions": count()})
	minute := "60000"
	altered, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "retention.ms", Value: &minute}}, topic)
	check(err)
	check(altered[0].Err)
	described, err := admin.DescribeTopicConfigs(ctx, topic)
	check(err)
	for _, config := range described[0].Configs {
		if config.Key == "retention.ms" {
			write(map[string]any{"retention": *config.Value})
		}
	}
	grown, err := admin.UpdatePartitions(ctx, 5, topic)
	check(err)
	check(grown[topic].Err)
	write(map[string]any{"partitions": count()})
	deleted, err := admin.DeleteTopics(ctx, topic)
	check(err)
	check(deleted[topic].Err)
	listed, err := admin.ListTopics(ctx)
	check(err)
	write(map[string]any{"gone": !listed.Has(topic)})
}
