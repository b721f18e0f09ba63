package yamldoc

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	goyaml "go.yaml.in/yaml/v2"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/internal/infile"
)

// MaxFile limits the bytes of one file, and MaxDocuments the objects that it may hold.
const (
	MaxFile      = 16 << 20
	MaxDocuments = 20_000
)

// Document is one object of a file.
type Document struct {
	// Line is where the document starts; for a list item, where the list does.
	Line int
	// Item is the index in a list, or -1 for a top-level document.
	Item                              int
	APIVersion, Kind, Namespace, Name string
	JSON                              []byte
}

// Group is the API group, empty for Kubernetes' core.
func (d Document) Group() string {
	group, _, ok := strings.Cut(d.APIVersion, "/")
	if !ok {
		return ""
	}
	return group
}

// At returns the document's location, for messages.
func (d Document) At(source string) string {
	if d.Item >= 0 {
		return fmt.Sprintf("%s:%d: items[%d]", source, d.Line, d.Item)
	}
	return fmt.Sprintf("%s:%d", source, d.Line)
}

// Error is an error at a line of a file.
type Error struct {
	Line int
	Err  error
}

// Error returns the line and the message.
func (e *Error) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }

// Unwrap returns the underlying error.
func (e *Error) Unwrap() error { return e.Err }

// Read returns a file's documents, with lists expanded and empty documents omitted. The file is UTF-8, or UTF-16 with a
// byte order mark. The error is an *Error if the line is known.
func Read(data []byte) ([]Document, error) {
	var all []Document
	err := eachPart(data, func(p part, aliases *expansion) error {
		docs, err := read(p, aliases)
		if all = append(all, docs...); len(all) > MaxDocuments {
			return tooMany(p.line, MaxDocuments)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// One returns the only document of a file as JSON, null if it has none. A second one is an error. Its errors are those
// of Read.
func One(data []byte) ([]byte, error) {
	data, err := plain(data)
	if err != nil {
		return nil, err
	}
	switch parts := split(data, 1); len(parts) {
	case 0:
		return []byte("null"), nil
	case 1:
		return parts[0].toJSON(new(expansion), MaxConfigEntries)
	default:
		return nil, &Error{parts[1].line, errors.New("unexpected second YAML document; the file must have only one")}
	}
}

// Values returns each document of a file as JSON, whether or not it is an object. Its errors are those of Read.
func Values(data []byte) ([][]byte, error) {
	var all [][]byte
	err := eachPart(data, func(p part, aliases *expansion) error {
		text, err := p.toJSON(aliases, MaxObjectEntries)
		all = append(all, text)
		return err
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// eachPart calls each for the documents of a file that is within the limits, up to the first error.
func eachPart(data []byte, each func(part, *expansion) error) error {
	if err := checkFile(data); err != nil {
		return err
	}
	data, err := plain(data)
	if err != nil {
		return err
	}
	parts := split(data, MaxDocuments)
	if len(parts) > MaxDocuments {
		return tooMany(parts[MaxDocuments].line, MaxDocuments)
	}
	var aliases expansion
	for _, p := range parts {
		if err := each(p, &aliases); err != nil {
			return err
		}
	}
	return nil
}

func tooMany(line, limit int) error {
	return &Error{line, fmt.Errorf("file has more than %d objects; split it", limit)}
}

var newline = []byte("\n")

// plain returns a file's text in UTF-8, with every line break as a single line feed (YAML 1.2, section 5.4).
func plain(data []byte) ([]byte, error) {
	data, err := infile.UTF8(data)
	for _, end := range []string{"\r\n", "\r"} {
		if bytes.Contains(data, []byte(end)) {
			data = bytes.ReplaceAll(data, []byte(end), newline)
		}
	}
	return data, err
}

// marker matches a line with which a document begins or ends: "---" or "...".
var marker = regexp.MustCompile(`^(---|\.\.\.)([ \t\n]|$)`)

// directive matches a line that may stand before a document, such as "%YAML 1.2" (YAML 1.2, section 6.8).
var directive = regexp.MustCompile(`^%(YAML|TAG)[ \t]`)

// part is the unparsed text of one document, or of one item of a large list.
type part struct {
	line int // in the file, where text starts
	text []byte
}

// split cuts the result of plain into documents at --- and ... lines, and stops when it has more than limit. Each part
// starts at its first line with content. Documents without content are left out.
func split(data []byte, limit int) []part {
	var parts []part
	var current part
	end := func() {
		if current.line > 0 {
			parts = append(parts, current)
		}
		current = part{}
	}
	n := 0
	start := 0
	offset := 0
	for line := range bytes.Lines(data) {
		n++
		offset += len(line)
		if (line[0] == '-' || line[0] == '.') && marker.Match(line) {
			end()
			if len(parts) > limit {
				break
			}
			line = line[3:]
		}
		if current.line == 0 {
			if trimmed := bytes.TrimSpace(line); len(trimmed) == 0 || trimmed[0] == '#' || directive.Match(line) {
				continue
			}
			current.line = n
			start = offset - len(line)
		}
		current.text = data[start:offset]
	}
	end()
	return parts
}

// asConverted formats JSON as the conversion from YAML does.
var asConverted = json.JoinOptions(jsontext.ReorderRawObjects(true), jsontext.CanonicalizeRawFloats(true),
	jsontext.PreserveRawStrings(false), jsontext.EscapeForHTML(true), jsontext.EscapeForJS(true))

// toJSON converts a part of at most limit entries to JSON. It fails if there is content after the first document,
// because the conversion would silently drop that, and it could be a DENY policy.
func (p part) toJSON(aliases *expansion, limit int) ([]byte, error) {
	if err := aliases.add(p, limit); err != nil {
		return nil, err
	}
	// The YAML parser lacks some of JSON's escapes, such as surrogate pairs.
	if value := jsontext.Value(p.text); value.IsValid() {
		value = value.Clone()
		err := value.Format(asConverted)
		return value, err
	}
	text, err := yaml.YAMLToJSONStrict(p.text)
	if err != nil {
		return nil, yamlError(p, err)
	}
	var skipped discard
	d := goyaml.NewDecoder(bytes.NewReader(p.text))
	if d.Decode(&skipped) == nil && !errors.Is(d.Decode(&skipped), io.EOF) {
		return nil, &Error{p.line, errors.New(
			"unexpected content after the document that starts here; indent no line less than the first, and " +
				"separate documents with ---")}
	}
	return text, nil
}

// discard is a target that accepts any YAML value without building it.
type discard struct{}

func (*discard) UnmarshalYAML(func(any) error) error { return nil }

func (*discard) UnmarshalText([]byte) error { return nil } // for a quoted "null", which bypasses UnmarshalYAML

// head holds the identifying fields of an object.
type head struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Metadata   struct {
		Name      string `json:"name"`
		Namespace string `json:"namespace"`
	} `json:"metadata"`
	Items []jsontext.Value `json:"items"`
}

// read returns the objects of one document: none if it is empty, and several if it is a list.
func read(p part, aliases *expansion) ([]Document, error) {
	if Entries(p.text) > MaxObjectEntries {
		return readLarge(p, aliases)
	}
	text, err := p.toJSON(aliases, MaxObjectEntries)
	if err != nil {
		return nil, err
	}
	if string(text) == "null" {
		return nil, nil
	}
	var h head
	if err := json.Unmarshal(text, &h); err != nil {
		return nil, &Error{p.line, DecodingError(err)}
	}
	all, err := h.expand(p.line, -1, text, 0)
	if err != nil {
		return nil, &Error{p.line, err}
	}
	return all, nil
}

// maxListDepth limits the nesting of lists, each level of which is parsed again.
const maxListDepth = 8

// expand returns the object h, whose JSON is text, or its items if it is a list. index is the object's Document.Item.
// The objects of a nested list get the index of the outermost item.
func (h *head) expand(line, index int, text []byte, depth int) ([]Document, error) {
	if !strings.HasSuffix(h.Kind, "List") || h.Items == nil {
		return []Document{h.document(line, index, text)}, nil
	}
	if depth == maxListDepth {
		return nil, fmt.Errorf("lists are nested more than %d deep", maxListDepth)
	}
	var all []Document
	for i, item := range h.Items {
		var one head
		if err := json.Unmarshal(item, &one); err != nil {
			return nil, fmt.Errorf("items[%d]: %w", i, DecodingError(err))
		}
		if one.Kind == "" && h.Kind != "List" { // items of a typed list may omit their kind
			one.Kind = strings.TrimSuffix(h.Kind, "List")
			one.APIVersion = h.APIVersion
		}
		if depth == 0 {
			index = i
		}
		docs, err := one.expand(line, index, item, depth+1)
		if err != nil {
			return nil, fmt.Errorf("items[%d]: %w", i, err)
		}
		if all = append(all, docs...); len(all) > MaxDocuments {
			break // the caller refuses the file
		}
	}
	return all, nil
}

func (h *head) document(line, item int, text []byte) Document {
	return Document{line, item, h.APIVersion, h.Kind, h.Metadata.Namespace, h.Metadata.Name, text}
}

// yamlError converts a YAML parser error to a line in the file. The parser counts from the start of the part, and
// treats more characters than line feeds as line breaks.
func yamlError(p part, err error) error {
	line, message := SyntaxError(err)
	index := min(max(line-1, 0), bytes.Count(p.text, newline))
	if at, cause := wrongSpace(p.text, index, message); cause != "" {
		index = at
		message = "invalid YAML: " + cause
	}
	return &Error{p.line + index, fmt.Errorf("%.1000s", message)}
}

// Decode reads the document into a struct with json tags. An unknown field is an error, even if only its case is wrong.
func (d Document) Decode(into any) error {
	return DecodingError(json.Unmarshal(d.JSON, into, json.RejectUnknownMembers(true)))
}

// DecodePart is like Decode, but ignores unknown fields.
func (d Document) DecodePart(into any) error { return DecodingError(json.Unmarshal(d.JSON, into)) }
