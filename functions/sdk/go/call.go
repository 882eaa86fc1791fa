package millstream

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
)

// goroutinesMax limits the records in progress, which bounds the memory of their responses.
const goroutinesMax = 256

// running is the call in progress, or nil.
var running *call

// hasHTTP is set if the function can send requests. Otherwise no record waits for another.
var hasHTTP bool

// call runs the records of one batch. One goroutine runs them all, unless a handler waits for a
// response. Then more goroutines start, so that their requests go to the host together.
type call struct {
	batch   *batch
	records []Record

	sync.Mutex
	// changed is signaled when a goroutine queues a request or ends.
	changed    sync.Cond
	next       int
	goroutines int
	// queues has the keys of the records in progress, with their later records.
	queues   map[sequence][]int
	requests []byte
	replies  []chan response
}

// sequence identifies the records that run one after the other: by their state, or by their key.
type sequence struct {
	state int
	key   string
}

type response struct{ status, headers, body []byte }

// process runs a packed batch and returns the packed output.
func process(data []byte) []byte {
	b := readBatch(data)
	c := &call{batch: b, records: make([]Record, b.length), queues: map[sequence][]int{}}
	c.changed.L = c
	running = c
	c.run()
	running = nil
	return pack(b, c.records)
}

func (c *call) run() {
	c.Lock()
	defer c.Unlock()
	for c.next < len(c.records) || c.goroutines > 0 || len(c.replies) > 0 {
		switch {
		case c.goroutines > 0 && len(c.replies) == 0:
			c.changed.Wait()
		case c.next < len(c.records) && c.goroutines < goroutinesMax:
			c.goroutines++
			go c.work()
			c.yield()
		case !c.yield():
			c.exchange()
		}
	}
}

// yield lets the other goroutines run, and reports whether they have queued requests. Waiting for
// a request of each goroutine could deadlock, because a handler may wait for a lock of another one.
func (c *call) yield() bool {
	before := len(c.replies)
	c.Unlock()
	// The scheduler sometimes returns from one Gosched while other goroutines are runnable.
	runtime.Gosched()
	runtime.Gosched()
	c.Lock()
	return len(c.replies) > before
}

func (c *call) exchange() {
	fields := send(c.requests)
	for _, reply := range c.replies {
		var r response
		r.status, fields = cutField(fields)
		r.headers, fields = cutField(fields)
		r.body, fields = cutField(fields)
		reply <- r
	}
	c.requests = nil
	c.replies = nil
}

// request queues the fields of a request and waits for the response.
func (c *call) request(fields ...[]byte) response {
	reply := make(chan response, 1)
	c.Lock()
	for _, field := range fields {
		c.requests = appendField(c.requests, field)
	}
	c.replies = append(c.replies, reply)
	c.changed.Signal()
	c.Unlock()
	return <-reply
}

func (c *call) work() {
	c.Lock()
	for c.next < len(c.records) {
		index := c.next
		c.next++
		id := sequence{state: c.batch.stateIndex(index)}
		if id.state == noState {
			key := c.batch.keys.get(index)
			if key == nil || !hasHTTP {
				c.handle(index)
				continue
			}
			id.key = string(key)
		}
		if queue, isBusy := c.queues[id]; isBusy {
			c.queues[id] = append(queue, index)
			continue
		}
		c.queues[id] = nil
		c.handle(index)
		for i := 0; i < len(c.queues[id]); i++ {
			c.handle(c.queues[id][i])
		}
		delete(c.queues, id)
	}
	c.goroutines--
	c.changed.Signal()
	c.Unlock()
}

// handle runs the handler of a record without the lock.
func (c *call) handle(index int) {
	record := &c.records[index]
	record.batch = c.batch
	record.index = index
	if c.batch.mustWait(index) {
		return
	}
	c.Unlock()
	err := record.fail(invoke(record))
	c.Lock()
	if err == nil && record.state != nil && record.state.isChanged {
		record.state.changedBy = index
		c.batch.states[record.state.index] = record.state.stored
	}
}

func invoke(record *Record) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v%s", cause, panicStack())
		}
	}()
	isTimer := record.batch.isTimer(record.index)
	switch {
	case isTimer && onTimer == nil:
		return errors.New("a timer is due, but the function has not called millstream.OnTimer")
	case isTimer:
		return onTimer(record, Output{record: record})
	case onRecord == nil:
		return errors.New("the function has not called millstream.OnRecord")
	default:
		return onRecord(record, Output{record: record})
	}
}

// panicStack returns the innermost line of package main, and then the frames of the handler. Only
// the deferred function of invoke calls it, while the stack of the panic still exists.
func panicStack() string {
	var place, stack string
	callers := make([]uintptr, 32)
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers)])
	for frame, _ := frames.Next(); frame.PC != 0; frame, _ = frames.Next() {
		owner, _, _ := strings.Cut(frame.Function, ".")
		if owner == "main" && place == "" {
			place = fmt.Sprintf(" (%s:%d)", frame.File[strings.LastIndex(frame.File, "/")+1:], frame.Line)
		}
		if owner != "runtime" && owner != "millstream" {
			stack += fmt.Sprintf("\n    at %s (%s:%d)", frame.Function, frame.File, frame.Line)
		}
	}
	return place + stack
}
