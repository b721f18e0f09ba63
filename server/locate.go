package server

import (
	"encoding/json"
	"fmt"
	"regexp"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// locate reads only the keys that place a server's own files, whatever is wrong with the others. A mistake in `state`
// leaves State.Dir empty, because a guess could lead to another server.
func locate(data []byte, file string) *Config {
	c := new(Config)
	_ = decodeKey(data, "auditLog", c) // state may not need it
	if decodeKey(data, "state", c) != nil || c.setDefaults(file) != nil {
		return new(Config)
	}
	return c
}

// decodeKey decodes one top-level key. In a file that is not YAML, it looks for the lines of that key.
func decodeKey(data []byte, key string, into *Config) error {
	document, err := yamldoc.One(data)
	if err != nil {
		var lines []byte
		// The pattern matches the line `KEY:...` and the indented, comment or empty lines after it.
		for _, block := range regexp.MustCompile(`(?m)^`+key+`:.*(\n([ \t\r#].*|$))*\n?`).FindAll(data, 2) {
			lines = append(lines, block...) // a repeated key stays an error
		}
		document, _ = yamldoc.One(lines)
	}
	var keys map[string]json.RawMessage
	if json.Unmarshal(document, &keys) != nil || keys[key] == nil {
		return fmt.Errorf("%s is missing", key)
	}
	return config.Decode(fmt.Appendf(nil, `{%q: %s}`, key, keys[key]), into)
}

// StateDirOf returns the state directory of a config that may be invalid, or "" if it does not say.
func StateDirOf(file string) string {
	data, _ := config.Read(file)
	return locate(data, file).State.Dir
}
