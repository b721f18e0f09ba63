package yamldoc

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"
	"slices"
	"strconv"
	"strings"

	yaml "go.yaml.in/yaml/v3"
	sigsyaml "sigs.k8s.io/yaml"
)

// Blank is a key after which nothing is written, such as `jwt:`. JSON has null for it, as for `jwt: null`.
type Blank struct {
	Line int
	Path jsontext.Pointer
}

// Blanks returns the blank keys of a file. One must have accepted the file, so that it is within the limits. A key
// whose path ends in one of the suffixes in strict also counts as blank if its value is null or "".
func Blanks(data []byte, strict ...string) (all []Blank) {
	eachScalar(data, func(key, value *yaml.Node, at jsontext.Pointer) {
		null := value.Tag == "!!null"
		empty := value.Value == ""
		isEnd := func(end string) bool { return strings.HasSuffix(FieldPath(at), end) }
		blank := (null && empty) || ((null || empty) && slices.ContainsFunc(strict, isEnd))
		if key != nil && blank {
			all = append(all, Blank{key.Line, at})
		}
	})
	return all
}

// CheckLiteral returns an error if YAML would reinterpret an unquoted value below a key with the given name, as it
// turns 0123 into 83 and NO into false. One or Values must have accepted the file.
func CheckLiteral(data []byte, name string) (err error) {
	eachScalar(data, func(_, value *yaml.Node, at jsontext.Pointer) {
		unquoted := value.Style == 0 && value.Tag != "!!null"
		if err != nil || !unquoted || !slices.Contains(slices.Collect(at.Tokens()), name) {
			return
		}
		read, _ := sigsyaml.YAMLToJSON([]byte(value.Value))
		converted := slices.Contains([]jsontext.Kind{'0', 't', 'f'}, jsontext.Value(read).Kind())
		if converted && !strings.EqualFold(string(read), value.Value) {
			err = &Error{value.Line, fmt.Errorf("%s: YAML reads %.40s as %s; write it in quotes",
				FieldPath(at), value.Value, read)}
		}
	})
	return err
}

// visit is called with a scalar and its path. key is nil unless the scalar is written directly after a key.
type visit func(key, value *yaml.Node, at jsontext.Pointer)

// eachScalar calls f for each scalar value in a file, up to the first syntax error.
func eachScalar(data []byte, f visit) {
	for d := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var doc yaml.Node
		if d.Decode(&doc) != nil {
			return
		}
		f.walk(nil, doc.Content[0], "")
	}
}

// walk visits the scalars in n. It follows aliases and merge keys (<<).
func (f visit) walk(key, n *yaml.Node, at jsontext.Pointer) {
	switch n.Kind {
	case yaml.ScalarNode:
		f(key, n, at)
	case yaml.AliasNode:
		f.walk(nil, n.Alias, at)
	case yaml.SequenceNode:
		for i, item := range n.Content {
			f.walk(nil, item, at.AppendToken(strconv.Itoa(i)))
		}
	case yaml.MappingNode:
		for i := 0; i+1 < len(n.Content); i += 2 {
			key := n.Content[i]
			switch value := n.Content[i+1]; {
			case key.Tag == "!!merge" && value.Kind == yaml.SequenceNode:
				for _, merged := range value.Content {
					f.walk(nil, merged, at)
				}
			case key.Tag == "!!merge":
				f.walk(nil, value, at)
			default:
				f.walk(key, value, at.AppendToken(key.Value))
			}
		}
	}
}
