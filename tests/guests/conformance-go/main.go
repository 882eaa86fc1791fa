// The Go guest of the conformance suite. It behaves like tests/guests/conformance.
package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"os"
	"reflect"
	"strconv"
	"strings"
	"time"

	ms "millstream"
)

type object = map[string]json.RawMessage

var settings = struct {
	Mode, Field, Table, URL, Token string
	Faults, Sink                   bool
	Set                            object
	ExpireMs                       *int64 `json:"expire_ms"`
	SizeMs                         int64  `json:"size_ms"`
	GapMs                          int64  `json:"gap_ms"`
	IntervalMs                     int64  `json:"interval_ms"`
	TimeoutMs                      int64  `json:"timeout_ms"`
}{Mode: "keep", SizeMs: 60000, GapMs: 60000, IntervalMs: 100}

var (
	allSettings json.RawMessage
	context     ms.Context
	mode        ms.Handler
	blocks      [][]byte
)

var modes = map[string]ms.Handler{
	"keep":       func(_ *ms.Record, out ms.Output) error { return out.Keep() },
	"random":     func(_ *ms.Record, out ms.Output) error { return out.JSON(rand.Int64N(1 << 53)) },
	"context":    echoContext,
	"route":      route,
	"row":        row,
	"mask":       mask,
	"json":       setMembers,
	"split":      split,
	"upper":      upper,
	"filter":     filter,
	"lookup":     lookup,
	"dedup":      dedup,
	"count":      count,
	"window":     window,
	"sessions":   sessions,
	"quiet":      quiet,
	"http":       forward,
	"http-count": count,
	"poll":       poll,
	"move":       move,
	"store":      storeSample,
	"http-json":  forwardJSON,
}

func init() {
	ms.OnConfigure(&allSettings, configure)
	ms.OnRecord(process)
	ms.OnTimer(timer)
}

func main() {}

func configure(given ms.Context) error {
	context = given
	err := json.Unmarshal(allSettings, &settings)
	if mode = modes[settings.Mode]; mode == nil {
		return fmt.Errorf("unknown mode %q", settings.Mode)
	}
	return err
}

func process(record *ms.Record, out ms.Output) error {
	has := func(marker string) bool { return settings.Faults && bytes.Contains(record.Value(), []byte(marker)) }
	if has("!drop") {
		return nil
	}
	err := mode(record, out)
	switch {
	case has("!reject"):
		return errors.New("rejected on request")
	case has("!trap"):
		os.Exit(1)
	case has("!panic"):
		_ = strings.Repeat("panics", -1)
	case has("!nil"):
		object(nil)["panics"] = nil
	case has("!loop"):
		for {
		}
	case has("!oom"):
		for {
			blocks = append(blocks, make([]byte, 1<<20))
		}
	case has("!big"):
		return record.State().Set(strings.Repeat("x", 2<<20))
	}
	return err
}

func timer(due *ms.Record, out ms.Output) error {
	if settings.Mode == "poll" {
		return poll(due, out)
	}
	if settings.Mode == "quiet" {
		var count int64
		if _, err := due.State().Get(&count); err != nil {
			return err
		}
		return out.JSON(map[string]any{"key": due.State().Key(), "quiet": count})
	}
	ended := session{Key: due.State().Key()}
	if _, err := due.State().Get(&ended); err != nil {
		return err
	}
	due.State().Delete()
	return out.JSON(ended)
}

func echoContext(record *ms.Record, out ms.Output) error {
	text := func(data []byte) any {
		if data == nil {
			return nil
		}
		return string(data)
	}
	log.Printf("settings: %s", allSettings)
	headers := [][]any{}
	for _, header := range record.Headers() {
		headers = append(headers, []any{header.Name, text(header.Value)})
	}
	return out.JSON(map[string]any{
		"function": context.Function, "use": context.Use, "settings": allSettings,
		"inputs": context.Inputs, "outputs": context.Outputs, "tables": context.Tables,
		"topic": record.Topic(), "partition": record.Partition(), "offset": record.Offset(),
		"timestamp": record.Timestamp().UnixMilli(), "key": text(record.Key()), "headers": headers,
		"idempotency_key": text(append([]byte(nil), record.IdempotencyKey()...)),
	})
}

func route(record *ms.Record, out ms.Output) error {
	var value struct{ To string }
	if err := record.JSON(&value); err != nil {
		return err
	}
	return out.To(value.To).Keep()
}

func row(_ *ms.Record, out ms.Output) error {
	out = out.WithHeaders(ms.Header{Name: "h", Value: []byte("1")}, ms.Header{Name: "h"})
	return out.WithKey([]byte("k")).WithTimestamp(time.UnixMilli(5)).Value(nil)
}

func mask(record *ms.Record, out ms.Output) error {
	var value map[string]any
	if err := record.JSON(&value); err != nil && record.Value() != nil && !json.Valid(record.Value()) {
		return err
	}
	field := cmp.Or(settings.Field, "email")
	if value[field] == nil {
		return out.Keep()
	}
	value[field] = "***"
	return out.JSON(value)
}

func setMembers(record *ms.Record, out ms.Output) error {
	var value object
	if err := record.JSON(&value); err != nil {
		return err
	}
	maps.Copy(value, settings.Set)
	return out.JSON(value)
}

func split(record *ms.Record, out ms.Output) error {
	var elements []json.RawMessage
	err := record.JSON(&elements)
	for _, element := range elements {
		out.JSON(element)
	}
	return err
}

func upper(record *ms.Record, out ms.Output) error {
	if record.Value() == nil {
		return out.Keep()
	}
	return out.Value(bytes.ToUpper(record.Value()))
}

func filter(record *ms.Record, out ms.Output) error {
	var event struct {
		ID     int64           `json:"id"`
		User   json.RawMessage `json:"user"`
		Kind   json.RawMessage `json:"kind"`
		Amount float64         `json:"amount"`
	}
	if err := record.JSON(&event); err != nil || event.Amount < 500 {
		return err
	}
	text := strconv.AppendInt(append(make([]byte, 0, 128), `{"id":`...), event.ID, 10)
	text = append(append(text, `,"user":`...), event.User...)
	text = append(append(text, `,"kind":`...), event.Kind...)
	text = appendDouble(append(text, `,"amount":`...), event.Amount)
	text = appendDouble(append(text, `,"fee":`...), event.Amount*0.029+0.3)
	return out.Value(append(text, '}'))
}

// appendDouble formats a number like Java's Double.toString, for the usual range of amounts.
func appendDouble(text []byte, number float64) []byte {
	if number == float64(int64(number)) {
		return strconv.AppendFloat(text, number, 'f', 1, 64)
	}
	return strconv.AppendFloat(text, number, 'f', -1, 64)
}

func lookup(record *ms.Record, out ms.Output) error {
	var value object
	if err := record.JSON(&value); err != nil {
		return err
	}
	var key string
	if field := value[cmp.Or(settings.Field, "user")]; json.Unmarshal(field, &key) != nil {
		key = string(field)
	}
	var found json.RawMessage
	if _, err := ms.Table(cmp.Or(settings.Table, cmp.Or(context.Tables...))).Get(key, &found); err != nil {
		return err
	}
	value["found"] = found
	return out.JSON(value)
}

func dedup(record *ms.Record, out ms.Output) error {
	if found, err := record.State().Get(new(any)); found || err != nil {
		return err
	}
	store(record.State(), true)
	return out.Keep()
}

func count(record *ms.Record, out ms.Output) error {
	var count int64
	_, err := record.State().Get(&count)
	if err == nil && settings.Mode == "http-count" {
		_, err = post(record)
	}
	if err != nil {
		return err
	}
	store(record.State(), count+1)
	return out.JSON(map[string]any{"key": record.State().Key(), "count": count + 1})
}

func window(record *ms.Record, out ms.Output) error {
	var open struct {
		Key   string `json:"key,omitempty"`
		Start int64  `json:"start"`
		Count int64  `json:"count"`
	}
	if _, err := record.State().Get(&open); err != nil {
		return err
	}
	if start := record.Timestamp().UnixMilli() / settings.SizeMs * settings.SizeMs; start != open.Start {
		open.Start = start
		open.Count = 0
	}
	open.Count++
	record.State().Set(&open)
	open.Key = record.State().Key()
	return out.JSON(&open)
}

type session struct {
	Key   string `json:"key,omitempty"`
	Start int64  `json:"start"`
	End   int64  `json:"end"`
	Count int64  `json:"count"`
}

func quiet(record *ms.Record, out ms.Output) error {
	if record.Value() == nil {
		out.Keep()
		return nil
	}
	record.State().SetTimerIn(time.Duration(settings.GapMs) * time.Millisecond)
	return count(record, out)
}

func sessions(record *ms.Record, out ms.Output) error {
	state := record.State()
	now := record.Timestamp().UnixMilli()
	fresh := session{Key: state.Key(), Start: now, End: now}
	open := fresh
	if _, err := state.Get(&open); err != nil {
		return err
	}
	if now >= open.End+settings.GapMs {
		out.JSON(open)
		open = fresh
	}
	end := max(open.End, now)
	state.SetTimer(time.UnixMilli(end + settings.GapMs))
	return state.Set(session{Start: min(open.Start, now), End: end, Count: open.Count + 1})
}

func forward(record *ms.Record, out ms.Output) error {
	body, err := post(record)
	if err != nil || settings.Sink {
		return err
	}
	return out.Value(body)
}

func forwardJSON(record *ms.Record, out ms.Output) error {
	var value any
	body, err := post(record)
	if err = cmp.Or(err, ms.Unmarshal(body, &value)); err != nil {
		return err
	}
	return out.JSON(value)
}

func move(record *ms.Record, out ms.Output) error {
	var event, previous map[string]any
	var row struct{ Rate any }
	_, stateErr := record.State().Get(&previous)
	_, tableErr := ms.Table("rates").Get("r", &row)
	if err := cmp.Or(record.JSON(&event), stateErr, tableErr); err != nil {
		return err
	}
	record.State().Set(map[string]any{"last": event["from"]})
	twice := event["price"].(float64) * 2
	return out.JSON(map[string]any{"to": []any{event["from"]}, "twice": twice, "count": 1, "previous": previous, "found": row.Rate})
}

func storeSample(record *ms.Record, out ms.Output) error {
	type sample struct {
		List   []float64
		Counts map[int]int64
		Time   time.Time
		Any    any
	}
	type stamped struct {
		time.Time
		Count int
	}
	storable := sample{[]float64{0.1 + 0.2, 1e20, 5e-324}, map[int]int64{1: 1 << 62}, time.Unix(1, 2).UTC(), []any{1.5, nil}}
	unstorable := []any{
		math.NaN(), sample{Any: []any{math.Inf(1)}}, []struct{ count int }{{1}}, map[string]any{"a": 1},
		sample{Any: time.Now()}, []string{"\xff"}, map[string]bool{"\xff": true}, stamped{Count: 1},
	}
	switch command := string(record.Value()); command {
	case "set":
		return record.State().Set(&storable)
	case "out":
		return out.JSON([]any{nil, []float64{math.NaN()}})
	case "get":
		var back sample
		_, err := record.State().Get(&back)
		return cmp.Or(err, out.JSON(reflect.DeepEqual(back, storable)))
	default:
		return record.State().Set(unstorable[command[0]-'0'])
	}
}

func poll(due *ms.Record, out ms.Output) error {
	var page struct {
		Items []json.RawMessage
		Next  int64
	}
	if _, err := due.State().Get(&page.Next); err != nil {
		return err
	}
	body, err := read(http.Get(fmt.Sprintf("%s?after=%d", settings.URL, page.Next)))
	if err = cmp.Or(err, json.Unmarshal(body, &page)); err != nil {
		return err
	}
	delay := time.Duration(settings.IntervalMs) * time.Millisecond
	for _, item := range page.Items {
		out.JSON(item)
		delay = 0
	}
	due.State().SetTimerIn(delay)
	return due.State().Set(page.Next)
}

func post(record *ms.Record) ([]byte, error) {
	request, err := http.NewRequest(http.MethodPost, settings.URL, bytes.NewReader(record.Value()))
	if err != nil {
		return nil, err
	}
	if key := record.IdempotencyKey(); key != "" {
		request.Header.Set("Idempotency-Key", key)
	}
	if settings.Token != "" {
		request.Header.Set("Authorization", "Bearer "+settings.Token)
	}
	response, err := (&http.Client{Timeout: time.Duration(settings.TimeoutMs) * time.Millisecond}).Do(request)
	if os.IsTimeout(err) {
		return []byte("fallback"), nil
	}
	return read(response, err)
}

func read(response *http.Response, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode >= 400 {
		return nil, fmt.Errorf("status %d", response.StatusCode)
	}
	return io.ReadAll(response.Body)
}

func store(state *ms.State, value any) {
	state.Set(value)
	if settings.ExpireMs != nil {
		state.ExpireIn(time.Duration(*settings.ExpireMs) * time.Millisecond)
	}
}
