package millstream

// This file keeps the digits of numbers in interfaces, as in a map[string]any. Such a number is a
// float64, so that arithmetic works. An interface points to its float64, and so do its copies. That
// address identifies the number wherever the function moves it, and arithmetic gives a new one.

import (
	"bytes"
	"encoding/json"
	"maps"
	"math"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"unsafe"
	"weak"
)

// Unmarshal is json.Unmarshal, except for numbers in interfaces. Such a number is a json.Number if
// it is an integer beyond 2^53 or exceeds float64. Otherwise it is a float64 whose digits Marshal
// writes again.
func Unmarshal(text []byte, into any) error {
	if into == nil || !holdsAny(reflect.TypeOf(into)) || !json.Valid(text) {
		return json.Unmarshal(text, into)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	err := decoder.Decode(into)
	rewriter{change: fromText}.walk(reflect.ValueOf(&into).Elem())
	return err
}

// Marshal is json.Marshal, but a number from Unmarshal has its digits.
func Marshal(value any) ([]byte, error) {
	// This also finds cycles.
	text, err := json.Marshal(value)
	if err != nil || len(literals.byAddress) == 0 {
		return text, err
	}
	rewriter{change: toText, copies: true}.walk(reflect.ValueOf(&value).Elem())
	return json.Marshal(value)
}

// literal is a number that json.Marshal would write differently.
type literal struct {
	value float64
	text  json.Number
}

var literals = struct {
	sync.Mutex
	byAddress map[uintptr]weak.Pointer[literal]
	// pruneAt is the size at which the entries of collected numbers are removed.
	pruneAt int
}{byAddress: map[uintptr]weak.Pointer[literal]{}}

// dataOf returns the place in an interface that points to its value.
func dataOf(value *any) *unsafe.Pointer { return &(*[2]unsafe.Pointer)(unsafe.Pointer(value))[1] }

func fromText(value any) any {
	text, isNumber := value.(json.Number)
	if !isNumber {
		return nil
	}
	number, err := text.Float64()
	size := math.Abs(number)
	if err != nil || size >= 1<<53 && !strings.ContainsAny(string(text), ".eE") {
		return nil
	}
	value = number
	if (size == 0 || size >= 1e-6 && size < 1e21) && strconv.FormatFloat(number, 'f', -1, 64) == string(text) {
		return value
	}
	box := &literal{number, text}
	*dataOf(&value) = unsafe.Pointer(box)
	literals.Lock()
	defer literals.Unlock()
	if len(literals.byAddress) >= literals.pruneAt {
		maps.DeleteFunc(literals.byAddress, func(_ uintptr, old weak.Pointer[literal]) bool { return old.Value() == nil })
		literals.pruneAt = 2*len(literals.byAddress) + 1024
	}
	literals.byAddress[uintptr(unsafe.Pointer(box))] = weak.Make(box)
	return value
}

func toText(value any) any {
	if _, isNumber := value.(float64); !isNumber {
		return nil
	}
	literals.Lock()
	defer literals.Unlock()
	if box := literals.byAddress[uintptr(*dataOf(&value))].Value(); box != nil {
		return box.text
	}
	return nil
}

// rewriter replaces the values in the interfaces that JSON reaches.
type rewriter struct {
	// change returns the replacement, or nil.
	change func(any) any
	// copies is set if the original must stay as it is.
	copies bool
}

// walk rewrites an addressable value.
func (r rewriter) walk(v reflect.Value) {
	if !holdsAny(v.Type()) || v.IsZero() || !v.CanSet() && v.Kind() != reflect.Struct {
		return
	}
	switch v.Kind() {
	case reflect.Interface:
		if changed := r.change(v.Interface()); changed != nil && v.NumMethod() == 0 {
			v.Set(reflect.ValueOf(&changed).Elem())
		} else if holdsAny(v.Elem().Type()) {
			v.Set(r.rewritten(v.Elem()))
		}
	case reflect.Pointer:
		if r.copies {
			v.Set(r.rewritten(v.Elem()).Addr())
		} else {
			r.walk(v.Elem())
		}
	case reflect.Map:
		entries := v.MapRange()
		target := v
		if r.copies {
			target = reflect.MakeMapWithSize(v.Type(), v.Len())
		}
		for entries.Next() {
			target.SetMapIndex(entries.Key(), r.rewritten(entries.Value()))
		}
		v.Set(target)
	case reflect.Slice, reflect.Array:
		if r.copies && v.Kind() == reflect.Slice {
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		}
		for i := range v.Len() {
			r.walk(v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Type().Field(i); !isOmitted(field) && (field.IsExported() || field.Anonymous) {
				r.walk(v.Field(i))
			}
		}
	}
}

func (r rewriter) rewritten(v reflect.Value) reflect.Value {
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	r.walk(copied)
	return copied
}

func isOmitted(field reflect.StructField) bool { return field.Tag.Get("json") == "-" }

var typesWithAny sync.Map

// holdsAny reports whether a type can contain an interface, outside of types with their own JSON.
func holdsAny(t reflect.Type) bool {
	holds, isKnown := typesWithAny.Load(t)
	if !isKnown {
		holds = reachesAny(t, map[reflect.Type]bool{})
		typesWithAny.Store(t, holds)
	}
	return holds.(bool)
}

func reachesAny(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] || hasMethods[json.Marshaler](t) || hasMethods[json.Unmarshaler](t) {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Slice, reflect.Array:
		return reachesAny(t.Elem(), seen)
	case reflect.Struct:
		for i := range t.NumField() {
			if reachesAny(t.Field(i).Type, seen) {
				return true
			}
		}
	}
	return t.Kind() == reflect.Interface
}

func hasMethods[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}
