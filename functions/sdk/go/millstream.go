// Package millstream is the SDK for Millstream functions in Go.
//
// A function is a main package that registers its handlers in init; main never runs:
//
//	func init() { millstream.OnRecord(process) }
//	func main() {}
//
// The default transport of net/http sends requests through the node. While a handler waits for a
// response, the next records start on other goroutines, unless they have the same key.
package millstream

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// Handler processes one record. An error or a panic fails the record, which discards its output
// and its change of state.
type Handler func(record *Record, out Output) error

// Context describes the deployment. Only a task has inputs, outputs, tables and state.
type Context struct {
	Function string
	// Use is "task", "connector", "rule", "sql" or "produce".
	Use     string
	Inputs  []string
	Outputs []string
	Tables  []string
	State   bool
}

var (
	onRecord    Handler
	onTimer     Handler
	onConfigure func(settings []byte) error
	context     Context
)

// OnRecord registers the handler of input records.
func OnRecord(handler Handler) { onRecord = handler }

// OnTimer registers the handler of due timers. A timer is a record with a key and its state, no
// value, and the time for which it was set as timestamp.
func OnTimer(handler Handler) { onTimer = handler }

// OnConfigure registers a pointer into which the deployment's settings are unmarshaled when an
// instance starts. Then check runs, unless it is nil; its error refuses the settings.
func OnConfigure(settings any, check func(Context) error) {
	onConfigure = func(text []byte) error {
		if err := unmarshal(text, settings, "the settings object"); err != nil || check == nil {
			return err
		}
		return check(context)
	}
}

// Table is the name of a table that the deployment grants for lookups.
type Table string

// Get unmarshals the row with this key into row, and reports whether the table has one.
func (t Table) Get(key string, row any) (bool, error) {
	found, err := t.Bytes([]byte(key))
	if found == nil {
		return false, err
	}
	return true, unmarshal(found, row, "the row of table "+string(t))
}

// Bytes returns the row with this key unparsed, or nil.
func (t Table) Bytes(key []byte) ([]byte, error) {
	if running == nil {
		return nil, errNotRunning
	}
	index, err := tableIndex(string(t))
	if err != nil {
		return nil, err
	}
	row, _ := cutField(lookUp(index, appendField(nil, key)))
	return row, nil
}

var errNotRunning = errors.New("HTTP and tables are available only in the handlers of records and timers")

func configure(settings, contextText []byte) error {
	if onRecord == nil && onTimer == nil {
		return errors.New("the function must call millstream.OnRecord or millstream.OnTimer in init; main does not run")
	}
	if err := json.Unmarshal(contextText, &context); err != nil || onConfigure == nil {
		return err
	}
	return onConfigure(settings)
}

func tableIndex(name string) (int, error) {
	if index := slices.Index(context.Tables, name); index >= 0 {
		return index, nil
	}
	return 0, fmt.Errorf("the function has no table %q, only %q; deploy it with --table %s", name, context.Tables, name)
}

func unmarshal(text []byte, into any, name string) error {
	switch err := Unmarshal(text, into); err.(type) {
	case nil:
		return nil
	case *json.SyntaxError:
		return fmt.Errorf("%s is not JSON: %w", name, err)
	default:
		return fmt.Errorf("%s does not fit its type: %w", name, err)
	}
}
