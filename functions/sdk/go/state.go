package millstream

import "time"

// State is the state of one key: a JSON value, a timer and an expiry. Each record works on a copy,
// which is stored if the record succeeds. A duration counts from the record's timestamp with event
// time, and otherwise from the wall clock.
type State struct {
	record *Record
	index  int
	stored
}

type stored struct {
	value         []byte
	timer, expiry int64
	isChanged     bool
	// changedBy is the last record that has changed the state.
	changedBy int
	// isWaiting is set once a record was left out.
	isWaiting bool
}

// Key returns the record's key, or the field by which the function is keyed.
func (s *State) Key() string {
	if s.index == noState {
		return ""
	}
	return string(s.record.batch.stateKeys.get(s.index))
}

// Get unmarshals the value, and reports whether the key has one.
func (s *State) Get(into any) (bool, error) {
	if s.value == nil {
		return false, s.record.err
	}
	return true, unmarshal(s.value, into, "the state")
}

// Set stores the value as JSON. It returns an error, which also fails the record, if Get could not
// return the value as it is.
func (s *State) Set(value any) (err error) {
	s.value, err = marshalState(value)
	s.isChanged = true
	return s.record.fail(err)
}

// Delete deletes the value, the timer and the expiry.
func (s *State) Delete() { s.stored = stored{timer: noTime, expiry: noTime, isChanged: true} }

// Timer returns the time at which the timer is due, or the zero time.
func (s *State) Timer() time.Time { return optionalTime(s.timer) }

// SetTimer sets the key's timer, which replaces an earlier one.
func (s *State) SetTimer(due time.Time) {
	s.timer = s.record.milliseconds(due)
	s.isChanged = true
}

// SetTimerIn is SetTimer with a duration.
func (s *State) SetTimerIn(duration time.Duration) { s.SetTimer(s.now().Add(duration)) }

// ClearTimer cancels the timer.
func (s *State) ClearTimer() {
	s.timer = noTime
	s.isChanged = true
}

// ExpireAt sets the time at which the node deletes the state.
func (s *State) ExpireAt(expiry time.Time) {
	s.expiry = s.record.milliseconds(expiry)
	s.isChanged = true
}

// ExpireIn is ExpireAt with a duration.
func (s *State) ExpireIn(duration time.Duration) { s.ExpireAt(s.now().Add(duration)) }

func (s *State) now() time.Time {
	if s.record.batch.isEventTime || s.index == noState {
		return s.record.Timestamp()
	}
	return time.UnixMilli(int64At(s.record.batch.times, s.record.index))
}
