package fields

import "strings"

// Change gives the fields at a path in a decoded JSON value other values of the same type, and reports whether there
// were any. A map gains an entry.
func Change(value any, path string) (found bool) {
	name, rest, _ := strings.Cut(path, ".")
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			found = Change(item, path) || found
		}
	case map[string]any:
		if inner, ok := v[name]; ok && rest == "" {
			v[name] = another(inner)
			found = true
		} else if ok {
			found = Change(inner, rest)
		}
	}
	return found
}

func another(value any) any {
	switch v := value.(type) {
	case string:
		return v + "1"
	case float64:
		return v + 1
	case bool:
		return !v
	case []any:
		v[0] = another(v[0])
	case map[string]any:
		v["another"] = "entry"
	}
	return value
}
