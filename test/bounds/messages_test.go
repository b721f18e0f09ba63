package bounds

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// request is the body of a call.
type request struct {
	name    string
	body    []byte
	refused bool // no handler may accept it
}

// prefix returns what precedes a gRPC message of n bytes.
func prefix(n int) []byte { return binary.BigEndian.AppendUint32([]byte{0}, uint32(n)) }

func framed(message []byte) []byte { return append(prefix(len(message)), message...) }

type path = []protoreflect.FieldDescriptor

// find returns the shortest path to a field that matches, or nil.
func find(d protoreflect.MessageDescriptor, matches func(path) bool) path {
	seen := map[protoreflect.FullName]bool{}
	for queue := []path{nil}; len(queue) > 0; queue = queue[1:] {
		if p := queue[0]; len(p) > 0 {
			d = p[len(p)-1].Message()
		}
		for i := range d.Fields().Len() {
			f := d.Fields().Get(i)
			p := append(slices.Clone(queue[0]), f)
			if matches(p) {
				return p
			}
			if f.Message() != nil && !seen[f.FullName()] {
				seen[f.FullName()] = true
				queue = append(queue, p)
			}
		}
	}
	return nil
}

// wrap nests content in the fields of a path.
func wrap(p path, content []byte) []byte {
	for _, f := range slices.Backward(p) {
		content = protowire.AppendBytes(protowire.AppendTag(nil, f.Number(), protowire.BytesType), content)
	}
	return content
}

func isText(f protoreflect.FieldDescriptor) bool {
	return f.Kind() == protoreflect.StringKind || f.Kind() == protoreflect.BytesKind
}

// worstMessages returns the requests of a type that cost the most within a limit.
func worstMessages(d protoreflect.MessageDescriptor, limit int) []request {
	room := limit - 100 // for the fields around the content
	all := []request{{"compressed", append([]byte{1}, prefix(0)[1:]...), true}}
	list := find(d, func(p path) bool { return p[len(p)-1].IsList() && p[len(p)-1].Message() != nil })
	if list == nil {
		list = find(d, func(p path) bool { return p[len(p)-1].IsMap() || (p[len(p)-1].IsList() && isText(p[len(p)-1])) })
	}
	if n := len(list) - 1; n >= 0 {
		element := wrap(list[n:], nil)
		// The smaller ones come close to the limit on the decoded size, whatever an element takes.
		for _, part := range []int{1, 6, 24} {
			content := bytes.Repeat(element, room/part/len(element))
			all = append(all, request{fmt.Sprintf("1/%d of empty %s", part, list[n].Name()),
				framed(wrap(list[:n], content)), part == 1})
		}
	}
	if text := find(d, func(p path) bool { return isText(p[len(p)-1]) }); text != nil {
		all = append(all, request{"long " + string(text[len(text)-1].Name()),
			framed(wrap(text, bytes.Repeat([]byte{'x'}, room))), false})
	}
	start := 0
	if cycle := find(d, func(p path) bool {
		last := p[len(p)-1].Message()
		start = slices.IndexFunc(p, func(f protoreflect.FieldDescriptor) bool { return f.ContainingMessage() == last })
		return start >= 0
	}); cycle != nil {
		all = append(all, request{"deep", framed(wrap(cycle[:start], wrap(slices.Repeat(cycle[start:], 500), nil))), true})
	}
	return all
}

// review returns an AdmissionReview for the creation of an object.
func review(group, kind, spec string) []byte {
	return fmt.Appendf(nil, `{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","request":{"uid":"1",`+
		`"operation":"CREATE","namespace":"default","name":"x","kind":{"group":%q,"version":"v1","kind":%q},"object":`+
		`{"apiVersion":"%[1]s/v1","kind":%[2]q,"metadata":{"name":"x","namespace":"default"},"spec":%s}}}`, group, kind, spec)
}

// worstReviews returns the reviews that cost the most, of an object whose spec has a list of objects.
func worstReviews(group, kind, list string) []request {
	const limit = 4 << 20
	of := func(element string, n int) []byte {
		return review(group, kind, fmt.Sprintf(`{%q:[%s%s]}`, list, strings.Repeat(element+",", n), element))
	}
	return []request{
		{"empty objects", of("{}", (limit-1000)/3), true},
		{"fewer empty objects", of("{}", 25_000), false},
		{"numbers", of("0", (limit-1000)/2), true},
		{"fewer numbers", of("0", 300_000), false},
		{"nulls", of("null", 250_000), true},
		{"deep", of(strings.Repeat("[", 9000)+strings.Repeat("]", 9000), 0), true},
		{"long", of(`{"name":"`+strings.Repeat("x", limit-1000)+`"}`, 0), false},
		{"too long", of(`"`+strings.Repeat("x", limit)+`"`, 0), true},
	}
}
