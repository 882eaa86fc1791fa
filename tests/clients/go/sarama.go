// Client program for Sarama, see ../README.md.
package main

import (
	"context"
	"slices"
	"time"

	"github.com/IBM/sarama"
)

type saramas struct{}

func saramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	// A commit waits for the current fetch on the same connection.
	config.Consumer.MaxWaitTime = 50 * time.Millisecond
	config.Consumer.Group.Session.Timeout = 6 * time.Second
	config.Consumer.Group.Heartbeat.Interval = 500 * time.Millisecond
	return config
}

func saramaCodec(name string) sarama.CompressionCodec {
	var codec sarama.CompressionCodec
	check(codec.UnmarshalText([]byte(name)))
	return codec
}

func fromSarama(from *sarama.ConsumerMessage) record {
	headers := make([]header, 0, len(from.Headers))
	for _, one := range from.Headers {
		headers = append(headers, header{string(one.Key), one.Value})
	}
	return record{Partition: from.Partition, Offset: from.Offset, Key: from.Key, Value: from.Value, Headers: headers, Timestamp: from.Timestamp.UnixMilli()}
}

// encoder returns a nil interface for nil bytes. An Encoder that contains nil bytes would not be nil.
func encoder(bytes []byte) sarama.Encoder {
	if bytes == nil {
		return nil
	}
	return sarama.ByteEncoder(bytes)
}

func (saramas) produce(bootstrap string, pairs []string) {
	messages := map[string][]*sarama.ProducerMessage{}
	config := saramaConfig()
	for _, one := range lines(pairs[0]) {
		out := &sarama.ProducerMessage{Topic: one.Topic, Partition: one.Partition, Timestamp: time.UnixMilli(one.Timestamp),
			Key: encoder(one.Key), Value: encoder(one.Value)}
		for _, header := range one.Headers {
			out.Headers = append(out.Headers, sarama.RecordHeader{Key: []byte(header.Key), Value: header.Value})
		}
		messages[out.Topic] = append(messages[out.Topic], out)
		config.Producer.MaxMessageBytes = max(config.Producer.MaxMessageBytes, len(one.Key)+len(one.Value)+10_000)
	}
	for at := 0; at < len(pairs); at += 2 {
		config.Producer.Compression = saramaCodec(pairs[at+1])
		producer, err := sarama.NewSyncProducer([]string{bootstrap}, config)
		check(err)
		check(producer.SendMessages(messages[pairs[at]]))
		check(producer.Close())
	}
}

func (saramas) consume(bootstrap string, pairs []string) {
	left := counts(pairs)
	consumer, err := sarama.NewConsumer([]string{bootstrap}, saramaConfig())
	check(err)
	messages := make(chan *sarama.ConsumerMessage)
	for topic := range left.of {
		partitions, err := consumer.Partitions(topic)
		check(err)
		for _, partition := range partitions {
			one, err := consumer.ConsumePartition(topic, partition, sarama.OffsetOldest)
			check(err)
			go func() {
				for message := range one.Messages() {
					messages <- message
				}
			}()
		}
	}
	late := time.After(30 * time.Second)
	for left.all > 0 {
		select {
		case <-late:
			check(context.DeadlineExceeded)
		case message := <-messages:
			left.take(message.Topic, fromSarama(message))
		}
	}
}

// member handles the callbacks of a consumer group.
type member struct{ topic string }

func (one member) Setup(session sarama.ConsumerGroupSession) error {
	held := append([]int32{}, session.Claims()[one.topic]...)
	slices.Sort(held)
	write(map[string]any{"assigned": held})
	return nil
}

func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		write(fromSarama(message))
		session.MarkMessage(message, "")
		session.Commit()
	}
	return nil
}

func (saramas) group(bootstrap, topic, name string) {
	group, err := sarama.NewConsumerGroup([]string{bootstrap}, name, saramaConfig())
	check(err)
	for ctx := untilInputEnds(); ctx.Err() == nil; {
		check(group.Consume(ctx, []string{topic}, member{topic}))
	}
	check(group.Close())
}

func (saramas) admin(bootstrap, topic string) {
	admin, err := sarama.NewClusterAdmin([]string{bootstrap}, saramaConfig())
	check(err)
	count := func() int {
		described, err := admin.DescribeTopics([]string{topic})
		check(err)
		return len(described[0].Partitions)
	}
	check(admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 3, ReplicationFactor: 1}, false))
	write(map[string]any{"partitions": count()})
	minute := "60000"
	check(admin.AlterConfig(sarama.TopicResource, topic, map[string]*string{"retention.ms": &minute}, false))
	configs, err := admin.DescribeConfig(sarama.ConfigResource{Type: sarama.TopicResource, Name: topic, ConfigNames: []string{"retention.ms"}})
	check(err)
	write(map[string]any{"retention": configs[0].Value})
	check(admin.CreatePartitions(topic, 5, nil, false))
	write(map[string]any{"partitions": count()})
	check(admin.DeleteTopic(topic))
	topics, err := admin.ListTopics()
	check(err)
	_, isThere := topics[topic]
	write(map[string]any{"gone": !isThere})
}
