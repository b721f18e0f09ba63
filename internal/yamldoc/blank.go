package yamldoc

import (
	"bytes"
	"encoding/json/jsontext"
	"strconv"

	yaml "go.yaml.in/yaml/v3"
)

// Blank is a key after which nothing is written, such as `jwt:`. JSON has null for it, as for `jwt: null`.
type Blank struct {
	Line int
	Path jsontext.Pointer
}

// Blanks returns the blank keys of a file, which One must have accepted, so that it is within the limits.
func Blanks(data []byte) (all []Blank) {
	for d := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var doc yaml.Node
		if d.Decode(&doc) != nil {
			return all
		}
		all = appendBlanks(all, doc.Content[0], "")
	}
}

func appendBlanks(all []Blank, n *yaml.Node, at jsontext.Pointer) []Blank {
	switch n.Kind {
	case yaml.AliasNode:
		return appendBlanks(all, n.Alias, at)
	case yaml.SequenceNode:
		for i, item := range n.Content {
			all = appendBlanks(all, item, at.AppendToken(strconv.Itoa(i)))
		}
	case yaml.MappingNode:
		for i := 0; i+1 < len(n.Content); i += 2 {
			switch key, value := n.Content[i], n.Content[i+1]; {
			case key.Tag == "!!merge" && value.Kind == yaml.SequenceNode:
				for _, merged := range value.Content {
					all = appendBlanks(all, merged, at)
				}
			case key.Tag == "!!merge":
				all = appendBlanks(all, value, at)
			case value.Kind == yaml.ScalarNode && value.Tag == "!!null" && value.Value == "":
				all = append(all, Blank{key.Line, at.AppendToken(key.Value)})
			default:
				all = appendBlanks(all, value, at.AppendToken(key.Value))
			}
		}
	}
	return all
}
