package millstream

// This file reads and writes the formats that transform.wit describes.

import (
	"bytes"
	"encoding/binary"
)

var little = binary.LittleEndian

const (
	inputHeaderBytes  = 48
	outputHeaderBytes = 32
	flagEventTime     = 16
	noState           = 0xffffffff
	noTime            = -1
)

// batch is a packed input batch, read in place.
type batch struct {
	length                    int
	partition                 int32
	times, watermarks         []byte
	partitions                []byte
	isEventTime               bool
	topic, source             string
	offsets, timestamps       []byte
	keys, values              column
	headerEnds                []byte
	headerNames, headerValues column
	kinds, stateIndexes       []byte
	stateKeys                 column
	states                    []stored
}

func readBatch(data []byte) *batch {
	section := func(index int) []byte {
		entry := data[inputHeaderBytes+8*index:]
		return data[uint32At(entry, 0):][:uint32At(entry, 1)]
	}
	states := make([]stored, little.Uint32(data[20:]))
	values := column{section(20), section(21), section(22)}
	for i := range states {
		states[i] = stored{value: values.get(i), timer: int64At(section(23), i), expiry: int64At(section(24), i)}
	}
	return &batch{
		length:       uint32At(data[8:], 0),
		isEventTime:  data[16]&flagEventTime != 0,
		partition:    int32(little.Uint32(data[24:])),
		times:        section(25),
		watermarks:   section(26),
		partitions:   section(27),
		offsets:      section(0),
		timestamps:   section(1),
		keys:         column{section(2), section(3), section(4)},
		values:       column{section(5), section(6), section(7)},
		headerEnds:   section(8),
		headerNames:  column{section(9), nil, section(10)},
		headerValues: column{section(11), section(12), section(13)},
		topic:        string(section(14)),
		source:       string(section(15)),
		kinds:        section(16),
		stateIndexes: section(17),
		stateKeys:    column{section(18), nil, section(19)},
		states:       states,
	}
}

func (b *batch) stateIndex(record int) int {
	if len(b.stateIndexes) == 0 {
		return noState
	}
	return uint32At(b.stateIndexes, record)
}

func (b *batch) isTimer(record int) bool { return len(b.kinds) > 0 && b.kinds[record] == 1 }

// mustWait reports whether the host must first apply a timer or an expiry of the record's state. It
// then passes the record again.
func (b *batch) mustWait(record int) bool {
	index := b.stateIndex(record)
	if index == noState || b.isTimer(record) {
		return false
	}
	state, now := &b.states[index], int64At(b.times, record)
	if state.timer >= 0 && state.timer <= now || state.expiry >= 0 && state.expiry <= now {
		state.isWaiting = true
	}
	return state.isWaiting
}

// column is a list of byte strings. A nil slice is null.
type column struct{ ends, nulls, data []byte }

func (c *column) get(index int) []byte {
	if len(c.nulls) > 0 && c.nulls[index/8]>>(index%8)&1 == 1 {
		return nil
	}
	start, end := span(c.ends, index)
	return c.data[start:end:end]
}

func (c *column) length() int { return len(c.ends) / 4 }

func (c *column) add(item []byte) {
	if c.length()%8 == 0 {
		c.nulls = append(c.nulls, 0)
	}
	if item == nil {
		setBit(c.nulls, c.length())
	}
	c.data = append(c.data, item...)
	c.ends = little.AppendUint32(c.ends, uint32(len(c.data)))
}

// writer builds a packed output batch from the results of the records, in their order.
type writer struct {
	keep, failed                         []byte
	messages                             column
	inputs, topics, inherits, timestamps []byte
	keys, values                         column
	headerEnds                           []byte
	headerNames, headerValues            column
}

func pack(b *batch, records []Record) []byte {
	w := writer{keep: make([]byte, (b.length+7)/8), failed: make([]byte, (b.length+7)/8)}
	for i := range records {
		w.add(&records[i])
	}
	var indexes, timers, expiries []byte
	var states column
	for i, state := range b.states {
		if state.isChanged {
			indexes = little.AppendUint32(indexes, uint32(i))
			indexes = little.AppendUint32(indexes, uint32(state.changedBy))
			states.add(state.value)
			timers = little.AppendUint64(timers, uint64(state.timer))
			expiries = little.AppendUint64(expiries, uint64(state.expiry))
		}
	}
	counts := []int{b.length, w.values.length(), w.headerNames.length(), w.messages.length(), 0, states.length()}
	return join(counts, [][]byte{
		w.keep, nil, w.failed, w.messages.ends, w.messages.data,
		w.inputs, w.topics, w.inherits, w.timestamps,
		w.keys.ends, w.keys.nulls, w.keys.data,
		w.values.ends, w.values.nulls, w.values.data,
		w.headerEnds, w.headerNames.ends, w.headerNames.data,
		w.headerValues.ends, w.headerValues.nulls, w.headerValues.data,
		indexes, states.ends, states.nulls, states.data, timers, expiries,
	})
}

func (w *writer) add(record *Record) {
	if record.err != nil {
		setBit(w.failed, record.index)
		w.messages.add(validUTF8(record.err.Error()))
		return
	}
	if record.isKept {
		setBit(w.keep, record.index)
	}
	for _, row := range record.rows {
		w.inputs = little.AppendUint32(w.inputs, uint32(record.index))
		w.topics = little.AppendUint16(w.topics, row.topic)
		inherits := allParts &^ row.own
		if row.name != "" {
			inherits |= namedTopic
			w.headerNames.add(validUTF8(row.name))
			w.headerValues.add(nil)
		}
		w.inherits = append(w.inherits, inherits)
		w.timestamps = little.AppendUint64(w.timestamps, uint64(row.timestamp))
		w.keys.add(row.key)
		w.values.add(row.value)
		for _, header := range row.headers {
			w.headerNames.add(validUTF8(header.Name))
			w.headerValues.add(header.Value)
		}
		w.headerEnds = little.AppendUint32(w.headerEnds, uint32(w.headerNames.length()))
	}
}

func join(counts []int, sections [][]byte) []byte {
	header := little.AppendUint16([]byte("MSOB\x02\x00"), uint16(len(sections)))
	for _, count := range counts {
		header = little.AppendUint32(header, uint32(count))
	}
	end := outputHeaderBytes + 8*len(sections)
	for _, section := range sections {
		header = little.AppendUint32(header, uint32(end))
		header = little.AppendUint32(header, uint32(len(section)))
		end += (len(section) + 7) &^ 7
	}
	data := make([]byte, end)
	copy(data, header)
	for i, section := range sections {
		copy(data[uint32At(header[outputHeaderBytes:], 2*i):], section)
	}
	return data
}

func appendField(list, field []byte) []byte {
	return append(little.AppendUint32(list, uint32(len(field))), field...)
}

func cutField(list []byte) (field, rest []byte) {
	length := int32(little.Uint32(list))
	if length < 0 {
		return nil, list[4:]
	}
	return list[4:][:length:length], list[4+length:]
}

func span(ends []byte, index int) (start, end int) {
	if index > 0 {
		start = uint32At(ends, index-1)
	}
	return start, uint32At(ends, index)
}

func uint32At(data []byte, index int) int { return int(little.Uint32(data[4*index:])) }

func int64At(data []byte, index int) int64 { return int64(little.Uint64(data[8*index:])) }

func setBit(bitmap []byte, index int) { bitmap[index/8] |= 1 << (index % 8) }

func validUTF8(text string) []byte { return bytes.ToValidUTF8([]byte(text), []byte("\uFFFD")) }
