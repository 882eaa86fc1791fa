package millstream

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Output writes the output of one record. Keep, Value and JSON each write one record; without
// them, the input is dropped. They return the error that has failed the record, if any.
//
// A record goes to the first output topic, with the key, headers and timestamp of its input. The
// other methods return a changed copy of the Output:
//
//	out.To("alerts").WithKey(id).JSON(alert)
type Output struct {
	record *Record
	row    row
}

type row struct {
	topic uint16
	// name is the topic if the output is a prefix.
	name string
	// own has the bits of the parts that the row does not inherit.
	own        byte
	timestamp  int64
	key, value []byte
	headers    []Header
}

const (
	partKey = 1 << iota
	partValue
	partHeaders
	partTimestamp
	allParts = 1<<iota - 1
	// namedTopic is no part: the name of the row's first header is its topic.
	namedTopic = 16
)

// Keep writes the input's value.
func (o Output) Keep() error {
	// The packed batch keeps a record once, before its rows.
	if o.row.own != 0 || o.row.topic != 0 || o.row.name != "" || o.record.isKept || len(o.record.rows) > 0 {
		o.record.rows = append(o.record.rows, o.row)
	} else {
		o.record.isKept = true
	}
	return o.record.err
}

// Value writes a copy of the bytes, or a tombstone for nil.
func (o Output) Value(value []byte) error { return o.write(bytes.Clone(value), nil) }

// JSON writes the value as JSON.
func (o Output) JSON(value any) error { return o.write(Marshal(value)) }

// To selects an output topic by name. The record fails if the deployment has neither that name nor
// a prefix of it.
func (o Output) To(topic string) Output {
	o.row.name = ""
	index := slices.Index(context.Outputs, topic)
	if index < 0 {
		o.row.name = topic
		index = slices.IndexFunc(context.Outputs, func(output string) bool {
			prefix, isPrefix := strings.CutSuffix(output, "*")
			return isPrefix && strings.HasPrefix(topic, prefix)
		})
	}
	if index < 0 {
		o.record.fail(fmt.Errorf("the function has no output %q, only %q; deploy it with --to %s, or with a prefix of that name, as in --to 'events.*'", topic, context.Outputs, topic))
	}
	o.row.topic = uint16(index)
	return o
}

// WithKey sets the key; nil is no key.
func (o Output) WithKey(key []byte) Output {
	o.row.key = bytes.Clone(key)
	o.row.own |= partKey
	return o
}

// WithHeaders replaces the headers.
func (o Output) WithHeaders(headers ...Header) Output {
	o.row.headers = make([]Header, len(headers))
	for i, header := range headers {
		o.row.headers[i] = Header{header.Name, bytes.Clone(header.Value)}
	}
	o.row.own |= partHeaders
	return o
}

// WithTimestamp sets the timestamp.
func (o Output) WithTimestamp(timestamp time.Time) Output {
	o.row.timestamp = o.record.milliseconds(timestamp)
	o.row.own |= partTimestamp
	return o
}

func (o *Output) write(value []byte, err error) error {
	o.row.value = value
	o.row.own |= partValue
	o.record.rows = append(o.record.rows, o.row)
	return o.record.fail(err)
}
