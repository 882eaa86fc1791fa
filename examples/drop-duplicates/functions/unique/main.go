// Keeps the first record of each key, and remembers the key for a day.
package main

import (
	"millstream"
	"time"
)

func init() { millstream.OnRecord(process) }

func process(record *millstream.Record, out millstream.Output) error {
	state := record.State()
	if seen, err := state.Get(new(bool)); seen || err != nil {
		return err
	}
	state.Set(true)
	state.ExpireIn(24 * time.Hour)
	return out.Keep()
}

func main() {}
