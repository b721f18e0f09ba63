package ecds

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"io"

	"google.golang.org/protobuf/encoding/protowire"
)

// wireBuffer is the most that a wireReader reads ahead.
const wireBuffer = 16 << 10

// wireReader walks through a protobuf message as it arrives. Unlike the generated code, it does not hold fields that
// are not asked for, does not require strings to be UTF-8, and continues after a nested message that is malformed.
type wireReader struct {
	in        *bufio.Reader
	at        int64 // bytes read
	malformed bool  // a part was skipped because it is not protobuf; the caller resets this
	err       error // from in; nothing more is read after it
}

// field is a field whose content is next in a wireReader. The zero field is an absent one.
type field struct {
	number protowire.Number
	size   int64  // of a string or message
	value  uint64 // of an integer
}

func newWireReader(message io.Reader, size int64) *wireReader {
	return &wireReader{in: bufio.NewReaderSize(message, int(min(size, wireBuffer)))}
}

// fields iterates over the fields of a nested message. It skips the content that the loop's body does not read.
func (r *wireReader) fields(message field) func(yield func(field) bool) {
	return func(yield func(field) bool) {
		end := r.at + message.size
		defer r.skipTo(end)
		for r.at < end && r.err == nil {
			f, ok := r.header(end)
			if !ok {
				r.malformed = true
				return
			}
			next := r.at + f.size
			if !yield(f) {
				return
			}
			r.skipTo(next)
		}
	}
}

// header reads a field up to its content, which must not reach past end.
func (r *wireReader) header(end int64) (f field, ok bool) {
	tag, ok := r.varint(end)
	number, kind := protowire.DecodeTag(tag)
	if !ok || number < protowire.MinValidNumber {
		return f, false
	}
	var size uint64
	switch kind {
	case protowire.VarintType:
		f.value, ok = r.varint(end)
	case protowire.BytesType:
		size, ok = r.varint(end)
	case protowire.Fixed32Type:
		size = 4
	case protowire.Fixed64Type:
		size = 8
	default:
		return f, false
	}
	f.number = number
	f.size = int64(size)
	return f, ok && size <= uint64(end-r.at)
}

func (r *wireReader) varint(end int64) (uint64, bool) {
	data, err := r.in.Peek(int(min(end-r.at, binary.MaxVarintLen64)))
	if r.fail(err) {
		return 0, false
	}
	value, n := protowire.ConsumeVarint(data)
	if n < 0 {
		return 0, false
	}
	r.skipTo(r.at + int64(n))
	return value, true
}

// content returns the bytes of a field, unless there are more than limit.
func (r *wireReader) content(f field, limit int64) (_ []byte, ok bool) {
	if f.size > limit || r.err != nil {
		return nil, false
	}
	data := make([]byte, f.size)
	n, err := io.ReadFull(r.in, data)
	r.at += int64(n)
	return data, !r.fail(err)
}

// text returns a string field, or "" if it is longer than limit.
func (r *wireReader) text(f field, limit int64) string {
	data, _ := r.content(f, limit)
	return string(data)
}

// find calls found with each field at a path of field numbers below a message.
func (r *wireReader) find(message field, found func(field), path ...protowire.Number) {
	if len(path) == 0 {
		found(message)
		return
	}
	for f := range r.fields(message) {
		if f.number == path[0] {
			r.find(f, found, path[1:]...)
		}
	}
}

// lookUp calls found with the value of a map's entry if it has the given key. Encoders write the key first.
func (r *wireReader) lookUp(entry field, key string, found func(field)) {
	const keyField, valueField = 1, 2
	matches := false
	for f := range r.fields(entry) {
		if f.number == keyField {
			matches = r.text(f, int64(len(key))) == key
		} else if f.number == valueField && matches {
			found(f)
		}
	}
}

func (r *wireReader) skipTo(offset int64) {
	for r.at < offset && r.err == nil {
		n, err := r.in.Discard(int(min(offset-r.at, wireBuffer)))
		r.at += int64(n)
		r.fail(err)
	}
}

// fail records an error of the input, and reports whether there is one.
func (r *wireReader) fail(err error) bool {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	r.err = cmp.Or(r.err, err)
	return r.err != nil
}
