// Package strictjson reads stored JSON strictly. It rejects unknown fields and trailing data, and limits the size of
// files and the length of their lists.
package strictjson

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"

	"github.com/chancery-project/chancery/internal/infile"
)

var errTrailing = errors.New("there is more than one JSON value")

// strict has the options of a json.Decoder that rejects unknown fields. Unlike a json.Decoder, jsonv2.Unmarshal does
// not copy its input.
var strict = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsonv2.RejectUnknownMembers(true))

// newDecoder accepts the syntax that encoding/json does. It reads a *bytes.Buffer without copying it.
func newDecoder(r io.Reader) *jsontext.Decoder {
	return jsontext.NewDecoder(r, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// Unmarshal decodes one JSON value. It rejects unknown fields and trailing data. The error is io.EOF if there is no
// value, and io.ErrUnexpectedEOF if it is cut off.
func Unmarshal(data []byte, v any) error {
	err := jsonv2.Unmarshal(data, v, strict)
	if _, ok := errors.AsType[*json.SyntaxError](err); !ok {
		return err
	}
	// Find out which kind of syntax error it is.
	dec := newDecoder(bytes.NewBuffer(data))
	switch cause := dec.SkipValue(); {
	case cause == nil && len(bytes.TrimSpace(data[dec.InputOffset():])) > 0:
		return errTrailing
	case errors.Is(cause, io.EOF):
		return io.EOF
	case errors.Is(cause, io.ErrUnexpectedEOF):
		return io.ErrUnexpectedEOF
	}
	return err
}

// Read reads a file of at most most bytes. It refuses JSON whose lists are too long to decode in bounded memory. Root
// does not follow another user's symlink.
func Read(path string, most int) ([]byte, error) {
	f, err := infile.OpenGuarded(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := infile.ReadAll(path, f, most)
	if err != nil {
		return nil, err
	}
	if err := checkLists(data); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return data, nil
}

// Kept decodes a state file of at most most bytes into v, and checks its format. has must point to v's format field.
func Kept(data []byte, most, format int, v any, has *int) error {
	if len(data) > most {
		return fmt.Errorf("it is larger than %d bytes", most)
	}
	if err := Unmarshal(data, v); err != nil {
		return err
	}
	return checkFormat(*has, format)
}

func checkFormat(has, format int) error {
	if has != format {
		return fmt.Errorf("its format is %d; this version reads %d", has, format)
	}
	return nil
}
