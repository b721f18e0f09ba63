// Package strictjson reads stored JSON strictly. It rejects unknown fields and trailing data, and limits file sizes.
package strictjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
)

// Unmarshal decodes one JSON value. It rejects unknown fields and trailing data.
func Unmarshal(data []byte, v any) error {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil {
		return err
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) { // Decoder.More would miss an extra closing brace
		return errors.New("there is more than one JSON value")
	}
	return nil
}

// Read reads at most most+1 bytes of a file, so that the caller can detect one that is too large.
func Read(path string, most int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, int64(most)+1))
}

// Kept decodes a state file of at most most bytes into v, and checks its format. has must point to v's format field.
func Kept(data []byte, most, format int, v any, has *int) error {
	if len(data) > most {
		return fmt.Errorf("it is larger than %d bytes", most)
	}
	if err := Unmarshal(data, v); err != nil {
		return err
	}
	if *has != format {
		return fmt.Errorf("its format is %d; this version reads %d", *has, format)
	}
	return nil
}
