package millstream

import (
	"errors"
	"strconv"
	"time"
)

// Record is an input record or a due timer. A slice that it returns holds the memory of its whole
// batch, so copy what a cache retains.
type Record struct {
	batch  *batch
	index  int
	state  *State
	isKept bool
	rows   []row
	err    error
}

// Header is a header of a record. A nil value is null.
type Header struct {
	Name  string
	Value []byte
}

// JSON unmarshals the value.
func (r *Record) JSON(into any) error {
	value := r.Value()
	if value == nil {
		return errors.New("the record has no value")
	}
	return unmarshal(value, into, "the value")
}

// Key returns the key, or nil.
func (r *Record) Key() []byte { return r.batch.keys.get(r.index) }

// Value returns the value, or nil for a tombstone.
func (r *Record) Value() []byte { return r.batch.values.get(r.index) }

// Headers returns the headers in order. Names may be repeated.
func (r *Record) Headers() (headers []Header) {
	if len(r.batch.headerEnds) == 0 {
		return nil
	}
	for i, end := span(r.batch.headerEnds, r.index); i < end; i++ {
		headers = append(headers, Header{string(r.batch.headerNames.get(i)), r.batch.headerValues.get(i)})
	}
	return headers
}

// Timestamp returns the record's timestamp, or the time for which a timer was set.
func (r *Record) Timestamp() time.Time { return time.UnixMilli(int64At(r.batch.timestamps, r.index)) }

// Topic returns the input topic. It is empty for timers and rows of SQL.
func (r *Record) Topic() string { return r.batch.topic }

// Partition returns the partition of the input topic.
func (r *Record) Partition() int32 {
	if len(r.batch.partitions) == 0 {
		return r.batch.partition
	}
	return int32(uint32At(r.batch.partitions, r.index))
}

// Offset returns the offset in the partition.
func (r *Record) Offset() int64 { return int64At(r.batch.offsets, r.index) }

// Watermark returns the watermark of event time, or the zero time.
func (r *Record) Watermark() time.Time {
	if len(r.batch.watermarks) == 0 {
		return time.Time{}
	}
	return optionalTime(int64At(r.batch.watermarks, r.index))
}

// IdempotencyKey returns text that is the same each time this record is processed. It is empty if
// the record is not from a topic.
func (r *Record) IdempotencyKey() string {
	if r.batch.source == "" {
		return ""
	}
	source := r.batch.source
	if len(r.batch.partitions) > 0 {
		source += "-" + strconv.Itoa(int(r.Partition()))
	}
	return source + "-" + strconv.FormatInt(r.Offset(), 10)
}

// State returns the state of the record's key. If the function has no state or the record is a
// tombstone with --key-by, the record fails, and Get and Set return the reason.
func (r *Record) State() *State {
	if r.state == nil {
		r.state = &State{record: r, index: r.batch.stateIndex(r.index)}
		switch {
		case r.state.index != noState:
			r.state.stored = r.batch.states[r.state.index]
			r.state.isChanged = false
		case context.State:
			r.fail(errors.New("the record is a tombstone, which has no field for --key-by and so no state: check for a null value first"))
		default:
			r.fail(errors.New("the function has no state here; deploy it with --state"))
		}
	}
	return r.state
}

// fail keeps the first error of the record, and returns it.
func (r *Record) fail(err error) error {
	if r.err == nil {
		r.err = err
	}
	return r.err
}

// milliseconds converts a time, and fails the record if the time is before 1970.
func (r *Record) milliseconds(t time.Time) int64 {
	if t.UnixMilli() < 0 {
		r.fail(errors.New("the time is " + t.String() + "; expected one since 1970"))
	}
	return t.UnixMilli()
}

func optionalTime(milliseconds int64) time.Time {
	if milliseconds < 0 {
		return time.Time{}
	}
	return time.UnixMilli(milliseconds)
}
