package audit

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
)

// This file reads the lines of an audit log in bounded memory. A stored line may have any length. A reader gets a short
// record in place of such a line, so that it neither fails nor hides that there was one.

// MaxLine is the length of the longest line that is read whole. The writer's lines are shorter.
const MaxLine = 320 << 10

// maxActor bounds the actor of an abridged record.
const maxActor = 2048

// AbridgeLine returns the record that stands for a line of the given size, with the time, event and actor that its head
// has. The result is empty if the line is not a record.
func AbridgeLine(head []byte, size int64) []byte {
	var r struct {
		Time   time.Time `json:"time"`
		Event  string    `json:"event"`
		Actor  string    `json:"actor,omitempty"`
		Detail string    `json:"detail"`
	}
	read := func(key string, to any) {
		if _, rest, ok := bytes.Cut(head[:min(len(head), MaxLine)], []byte(`"`+key+`":`)); ok {
			_ = json.NewDecoder(bytes.NewReader(rest[:min(len(rest), maxActor)])).Decode(to) // stays zero if invalid
		}
	}
	read("time", &r.Time)
	read("event", &r.Event)
	read("actor", &r.Actor)
	if r.Time.IsZero() || r.Event == "" {
		return nil
	}
	r.Detail = fmt.Sprintf("a record of %d bytes is too long to show", size)
	line, _ := json.Marshal(r) // a decoded time and strings always encode
	return line
}

// EachLine calls each for the lines of r, in order, with their original sizes. A line is valid only during the call.
func EachLine(r io.Reader, each func(line []byte, size int64) error) error {
	in := bufio.NewReaderSize(r, MaxLine+1)
	for {
		line, err := in.ReadSlice('\n')
		var head []byte
		var size int64
		for ; errors.Is(err, bufio.ErrBufferFull); line, err = in.ReadSlice('\n') {
			if size += int64(len(line)); head == nil {
				head = bytes.Clone(line)
			}
		}
		if err != nil && err != io.EOF {
			return err
		}
		line = bytes.TrimSuffix(line, []byte("\n"))
		if size += int64(len(line)); head != nil {
			line = AbridgeLine(head, size)
		}
		if err == nil || size > 0 {
			if err := each(line, size); err != nil {
				return err
			}
		}
		if err == io.EOF {
			return nil
		}
	}
}
