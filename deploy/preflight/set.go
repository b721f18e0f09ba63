package preflight

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// maxIndex bounds the lists that --set can create.
const maxIndex = 1000

// set applies assignments in the syntax of Helm's --set: a.b=1,c[0].d=x,e={f,g}. A backslash escapes any character.
func set(values fields, assignments string, typed bool) error {
	for rest := assignments; rest != ""; {
		path, after, err := parseKey(rest)
		if err != nil {
			return err
		}
		var value any
		if value, rest, err = parseValue(after, typed); err != nil {
			return fmt.Errorf("--set %.80s: %w", path[0], err)
		}
		assign(values, path, value)
	}
	return nil
}

// parseKey returns the names and list indexes of a key, and what follows its equals sign.
func parseKey(text string) (path []any, rest string, err error) {
	key, _, _ := scan(text, "=,") // errors omit the value, which may be a secret
	for stop := byte('.'); stop != '='; {
		var part string
		switch stop {
		case '.':
			part, stop, text = scan(text, ".[=,")
			path = append(path, part)
		case '[':
			part, _, text = scan(text, "]")
			index, err := strconv.Atoi(part)
			if err != nil || index < 0 || index > maxIndex {
				return nil, "", fmt.Errorf("--set %.80s: a list index must be between 0 and %d", key, maxIndex)
			}
			path = append(path, index)
			_, stop, text = scan(text, ".[=,")
		}
		if part == "" {
			return nil, "", fmt.Errorf("--set %.80s: expected KEY=VALUE", key)
		}
	}
	return path, text, nil
}

func parseValue(text string, typed bool) (value any, rest string, err error) {
	text, isList := strings.CutPrefix(text, "{")
	if !isList {
		item, _, rest := scan(text, ",")
		return scalar(item, typed), rest, nil
	}
	items := []any{}
	for stop := byte(','); stop != '}'; {
		var item string
		if item, stop, text = scan(text, ",}"); stop == 0 {
			return nil, "", errors.New("the list lacks its closing brace")
		}
		if item != "" {
			items = append(items, scalar(item, typed))
		}
	}
	return items, strings.TrimPrefix(text, ","), nil
}

// scan returns the unescaped text before the first of the stop characters, that character or 0, and the rest.
func scan(text, stops string) (before string, stop byte, rest string) {
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' && i+1 < len(text) {
			i++
		} else if strings.IndexByte(stops, text[i]) >= 0 {
			return b.String(), text[i], text[i+1:]
		}
		b.WriteByte(text[i])
	}
	return b.String(), 0, ""
}

func scalar(text string, typed bool) any {
	if !typed {
		return text
	}
	if value, ok := map[string]any{"true": true, "false": false, "null": nil}[strings.ToLower(text)]; ok {
		return value
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && (text == "0" || text[0] != '0') {
		return n
	}
	return text
}

// assign returns the container with a value at the path, creating maps and lists on the way.
func assign(container any, path []any, value any) any {
	if len(path) == 0 {
		return value
	}
	if index, ok := path[0].(int); ok {
		items, _ := container.([]any)
		items = append(items, make([]any, max(0, index+1-len(items)))...)
		items[index] = assign(items[index], path[1:], value)
		return items
	}
	group, ok := container.(fields)
	if !ok {
		group = fields{}
	}
	key := path[0].(string)
	group[key] = assign(group[key], path[1:], value)
	return group
}
