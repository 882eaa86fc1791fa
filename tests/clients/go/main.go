// Client programs in Go, for Sarama if the first argument is "sarama" and for franz-go otherwise, see ../README.md.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
)

// family implements the commands of ../README.md with one client library.
type family interface {
	// produce takes TOPIC CODEC pairs.
	produce(bootstrap string, pairs []string)
	// consume takes TOPIC COUNT pairs. With several topics, each output line contains the topic.
	consume(bootstrap string, pairs []string)
	group(bootstrap, topic, name string)
	admin(bootstrap, topic string)
}

// record is a line of input or output.
type record struct {
	Topic     string   `json:"topic,omitempty"`
	Partition int32    `json:"partition"`
	Offset    int64    `json:"offset"`
	Key       []byte   `json:"key"`
	Value     []byte   `json:"value"`
	Headers   []header `json:"headers"`
	Timestamp int64    `json:"timestamp"`
}

// header is encoded as an array of name and value.
type header struct {
	Key   string
	Value []byte
}

func (one header) MarshalJSON() ([]byte, error) {
	return json.Marshal([]any{one.Key, one.Value})
}

func (one *header) UnmarshalJSON(text []byte) error {
	return json.Unmarshal(text, &[]any{&one.Key, &one.Value})
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

var printing sync.Mutex

func write(fields any) {
	printing.Lock()
	defer printing.Unlock()
	check(json.NewEncoder(os.Stdout).Encode(fields))
}

// lines reads the records from standard input. A record without a topic belongs to the given one.
func lines(topic string) []record {
	var all []record
	for input := json.NewDecoder(os.Stdin); ; {
		one := record{Topic: topic}
		err := input.Decode(&one)
		if err == io.EOF {
			return all
		}
		check(err)
		all = append(all, one)
	}
}

// wanted counts the missing records, per topic and in total.
type wanted struct {
	of  map[string]int
	all int
}

func counts(pairs []string) *wanted {
	left := &wanted{of: map[string]int{}}
	for at := 0; at < len(pairs); at += 2 {
		count, err := strconv.Atoi(pairs[at+1])
		check(err)
		left.of[pairs[at]] = count
		left.all += count
	}
	return left
}

// take prints a received record unless its topic has enough already.
func (left *wanted) take(topic string, one record) {
	if left.of[topic] == 0 {
		return
	}
	left.of[topic]--
	left.all--
	if len(left.of) > 1 {
		one.Topic = topic
	}
	write(one)
}

// untilInputEnds returns when standard input ends.
func untilInputEnds() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	return ctx
}

func main() {
	var client family = franz{}
	words := os.Args[1:]
	if words[0] == "sarama" {
		client, words = saramas{}, words[1:]
	}
	switch words[0] {
	case "produce":
		client.produce(words[1], words[2:])
	case "consume":
		client.consume(words[1], words[2:])
	case "group":
		client.group(words[1], words[2], words[3])
	case "history":
		history(words[1], words[2], words[3])
	case "admin":
		client.admin(words[1], words[2])
	case "listeners":
		listeners()
	}
}
