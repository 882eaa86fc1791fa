package millstream

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
)

// marshalState returns a value as JSON, or an error if the JSON does not give the same value back.
func marshalState(value any) ([]byte, error) {
	text, err := Marshal(value)
	if err != nil {
		return nil, fmt.Errorf("the state would not come back as it is: %w", err)
	}
	stored := reflect.ValueOf(value)
	if value == nil || stored.Type().PkgPath() == "" && (stored.CanInt() || stored.CanFloat() || stored.Kind() == reflect.Bool) {
		return text, nil
	}
	back := reflect.New(stored.Type())
	if err := Unmarshal(text, back.Interface()); err != nil {
		return nil, fmt.Errorf("the state would not come back as it is: %w", err)
	}
	if place, reason := difference(stored, back.Elem()); reason != "" {
		return nil, fmt.Errorf("the state would not come back as it is: value%s %s", place, reason)
	}
	return text, nil
}

// difference returns the first place at which two values of one type differ, and the reason. Nil
// counts as empty, and a type with its own JSON form answers for itself.
func difference(stored, back reflect.Value) (place, reason string) {
	t := stored.Type()
	if hasMethods[json.Unmarshaler](t) || hasMethods[encoding.TextUnmarshaler](t) {
		// A struct also gets these methods from an embedded field, and then loses its other fields.
		if t.Kind() != reflect.Struct || !embeds(t) {
			return "", ""
		}
	}
	switch t.Kind() {
	case reflect.Interface, reflect.Pointer:
		if stored.IsNil() || back.IsNil() {
			return "", lostUnless(stored.IsNil() == back.IsNil())
		}
		if from, to := stored.Elem().Type(), back.Elem().Type(); from != to {
			return "", fmt.Sprintf("is of type %v in an interface, and would become %v; store that type, or use a struct", from, to)
		}
		return difference(stored.Elem(), back.Elem())
	case reflect.Struct:
		for i := range t.NumField() {
			field := t.Field(i)
			if isOmitted(field) {
				continue
			}
			if !field.IsExported() && !field.Anonymous && !stored.Field(i).IsZero() {
				return "." + field.Name, "is not exported; start its name with a capital, or tag it `json:\"-\"`"
			}
			if place, reason := difference(stored.Field(i), back.Field(i)); reason != "" {
				return "." + field.Name + place, reason
			}
		}
	case reflect.Slice, reflect.Array:
		if stored.Len() != back.Len() {
			return "", lostUnless(false)
		}
		for i := range stored.Len() {
			if place, reason := difference(stored.Index(i), back.Index(i)); reason != "" {
				return fmt.Sprintf("[%d]%s", i, place), reason
			}
		}
	case reflect.Map:
		for entries := stored.MapRange(); entries.Next(); {
			other := back.MapIndex(entries.Key())
			if !other.IsValid() {
				return "", fmt.Sprintf("has the key %#v, which would change; use UTF-8 text or integers as keys", entries.Key())
			}
			if place, reason := difference(entries.Value(), other); reason != "" {
				return fmt.Sprintf("[%#v]%s", entries.Key(), place), reason
			}
		}
	default:
		return "", lostUnless(stored.IsZero() && back.IsZero() || stored.Comparable() && stored.Equal(back))
	}
	return "", ""
}

func embeds(t reflect.Type) bool {
	for i := range t.NumField() {
		if field := t.Field(i); field.Anonymous && (hasMethods[json.Unmarshaler](field.Type) || hasMethods[encoding.TextUnmarshaler](field.Type)) {
			return true
		}
	}
	return false
}

func lostUnless(isSame bool) string {
	if isSame {
		return ""
	}
	return "would change; give each field its own JSON name, and store text that is not UTF-8 as []byte"
}
