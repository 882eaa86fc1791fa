// Runs one pass of a load of ../../durable.py with franz-go, and prints its figures as JSON.
// It fails if a record fails, if the topic did not grow by exactly the acknowledged records,
// or if a replica is out of sync at the end.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	recordBytes   = 1024
	clientCount   = 16
	steadyRate    = 2000
	leadInDivisor = 8
	setUpLimit    = time.Minute
)

var (
	bootstrap     = flag.String("bootstrap", "", "addresses of the brokers, separated by commas")
	topic         = flag.String("topic", "", "an existing topic")
	flushMessages = flag.String("flush-messages", "", "sets the topic's flush.messages first")
	loadName      = flag.String("load", "", "clients, steady or bulk")
	seconds       = flag.Float64("seconds", 2, "duration of the pass")
	bulkMiB       = flag.Int("mib", 256, "bulk ends earlier when it has sent this much, including its lead-in")

	background = context.Background()
	value      = make([]byte, recordBytes)
)

// A pass is the part of a load that the figures describe, or the lead-in before it.
type pass struct {
	producers  []*kgo.Client
	partitions int
	duration   time.Duration
	recordsMax int
}

type figures struct {
	Records     int     `json:"records"`
	RecordsPerS float64 `json:"records_per_s"`
	P99Ms       float64 `json:"p99_ms,omitempty"`
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	load, isKnown := map[string]struct {
		producers int
		linger    time.Duration
		run       func(pass) figures
	}{
		"clients": {clientCount, 0, oneInFlight},
		"steady":  {1, 0, steady},
		"bulk":    {1, 10 * time.Millisecond, bulk},
	}[*loadName]
	if !isKnown {
		log.Fatalf("unknown load %q: expected clients, steady or bulk", *loadName)
	}
	rand.Read(value)
	admin := connect()
	measured := pass{partitions: prepare(admin), duration: time.Duration(*seconds * float64(time.Second))}
	for range load.producers {
		measured.producers = append(measured.producers, connect(kgo.ProducerLinger(load.linger)))
	}
	// The lead-in opens the connections and gets the producer ids.
	leadIn, records := measured, *bulkMiB<<20/recordBytes
	leadIn.duration /= leadInDivisor
	leadIn.recordsMax = records / leadInDivisor
	measured.recordsMax = records - leadIn.recordsMax

	before := storedRecords(admin)
	acknowledged := load.run(leadIn).Records
	began := time.Now()
	result := load.run(measured)
	result.RecordsPerS = float64(result.Records) / time.Since(began).Seconds()
	result.Records += acknowledged

	if grown := storedRecords(admin) - before; grown != int64(result.Records) {
		log.Fatalf("%d records were acknowledged, but the topic grew by %d", result.Records, grown)
	}
	_, err := partitionsInSync(admin)
	check(err)
	check(json.NewEncoder(os.Stdout).Encode(result))
}

// oneInFlight lets each producer send its next record when the last one is acknowledged.
func oneInFlight(p pass) figures {
	end, counts := time.Now().Add(p.duration), make([]int, len(p.producers))
	var running sync.WaitGroup
	for index, producer := range p.producers {
		running.Go(func() {
			first := index * p.partitions / len(p.producers)
			for ; time.Now().Before(end); counts[index]++ {
				check(producer.ProduceSync(background, p.record(first+counts[index])).FirstErr())
			}
		})
	}
	running.Wait()
	var result figures
	for _, count := range counts {
		result.Records += count
	}
	return result
}

// steady sends on a schedule. A delay counts from the scheduled time, so a stall hides no record.
func steady(p pass) figures {
	began, delays := time.Now(), make([]time.Duration, max(1, int(p.duration.Seconds()*steadyRate)))
	for number := range delays {
		due := began.Add(time.Duration(number) * time.Second / steadyRate)
		// time.Sleep can wake a millisecond late, which would count as the broker's delay.
		for wait := time.Until(due); wait > 0; wait = time.Until(due) {
			span := syscall.NsecToTimespec(int64(wait))
			syscall.Nanosleep(&span, nil)
		}
		p.producers[0].Produce(background, p.record(number), func(_ *kgo.Record, err error) {
			check(err)
			delays[number] = time.Since(due)
		})
	}
	check(p.producers[0].Flush(background))
	slices.Sort(delays)
	return figures{Records: len(delays), P99Ms: delays[len(delays)*99/100].Seconds() * 1000}
}

// bulk keeps the producer's buffer full.
func bulk(p pass) figures {
	end, sent := time.Now().Add(p.duration), 0
	for ; sent < p.recordsMax && time.Now().Before(end); sent++ {
		p.producers[0].Produce(background, p.record(sent), func(_ *kgo.Record, err error) { check(err) })
	}
	check(p.producers[0].Flush(background))
	return figures{Records: sent}
}

// record addresses the partitions in turn.
func (p pass) record(number int) *kgo.Record {
	return &kgo.Record{Topic: *topic, Partition: int32(number % p.partitions), Value: value}
}

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(strings.Split(*bootstrap, ",")...),
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		// The default of 5 s would delay the first write to a new topic, and every check of its replicas.
		kgo.MetadataMinAge(10*time.Millisecond),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)))...)
	check(err)
	return client
}

// prepare waits until all replicas are in sync and all brokers have the topic's setting.
// It returns the number of partitions.
func prepare(admin *kgo.Client) (partitions int) {
	retry(func() (err error) {
		partitions, err = partitionsInSync(admin)
		return err
	})
	if *flushMessages == "" {
		return partitions
	}
	change := []kadm.AlterConfig{{Name: "flush.messages", Value: flushMessages}}
	altered, err := kadm.NewClient(admin).AlterTopicConfigs(background, change, *topic)
	check(err)
	check(altered[0].Err)
	for _, broker := range admin.DiscoveredBrokers() {
		retry(func() error { return hasFlushMessages(broker) })
	}
	return partitions
}

func hasFlushMessages(broker *kgo.Broker) error {
	request := kmsg.NewPtrDescribeConfigsRequest()
	request.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: *topic, ConfigNames: []string{"flush.messages"}},
	}
	response, err := request.RequestWith(background, broker)
	if err != nil {
		return err
	}
	if configs := response.Resources[0].Configs; len(configs) != 1 || *configs[0].Value != *flushMessages {
		return fmt.Errorf("a broker lacks flush.messages=%s", *flushMessages)
	}
	return nil
}

func partitionsInSync(admin *kgo.Client) (int, error) {
	topics, err := kadm.NewClient(admin).ListTopics(background, *topic)
	if err != nil {
		return 0, err
	}
	partitions := topics[*topic].Partitions
	if len(partitions) == 0 {
		return 0, fmt.Errorf("topic %s has no partitions", *topic)
	}
	for number, partition := range partitions {
		if partition.Leader < 0 || len(partition.ISR) != len(partition.Replicas) {
			return 0, fmt.Errorf("partition %d has the leader %d, and %v of %v are in sync", number, partition.Leader, partition.ISR, partition.Replicas)
		}
	}
	return len(partitions), nil
}

func storedRecords(admin *kgo.Client) (sum int64) {
	var ends kadm.ListedOffsets
	retry(func() (err error) {
		if ends, err = kadm.NewClient(admin).ListEndOffsets(background, *topic); err != nil {
			return err
		}
		return ends.Error()
	})
	ends.Each(func(end kadm.ListedOffset) { sum += end.Offset })
	return sum
}

func retry(attempt func() error) {
	end := time.Now().Add(setUpLimit)
	for err := attempt(); err != nil; err = attempt() {
		if time.Now().After(end) {
			log.Fatal(err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
