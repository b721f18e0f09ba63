package strictjson

import (
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"

	"github.com/chancery-project/chancery/internal/infile"
)

// Limits of EachObject.
const (
	maxObjects    = 1_000_000
	maxObjectSize = 16 << 20
)

// EachObject reads a file of the form {formatKey: format, "objects": [...]} and of at most limit bytes, with one object
// in memory at a time. It reads the file twice, so that it calls each only after it has found the whole file
// well-formed.
func EachObject[T any](path string, limit int, formatKey string, format int, each func(T)) error {
	f, err := infile.OpenGuarded(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.Size() > int64(limit) {
		return &infile.TooLargeError{Path: path, Limit: limit}
	}
	for _, each := range []func(T){func(T) {}, each} {
		in := &window{r: io.NewSectionReader(f, 0, info.Size()), left: maxObjectSize}
		if err := readObjects(in, formatKey, format, each); err != nil {
			return err
		}
	}
	return nil
}

// JoinObjects returns the contents of a file for EachObject. size estimates an object's JSON. json.Marshal would need
// several times the file's size, as its buffer grows and is copied.
func JoinObjects[T any](formatKey string, format int, objects []T, size func(T) int) ([]byte, error) {
	total := len(formatKey) + 64
	for _, o := range objects {
		total += size(o)
	}
	data := fmt.Appendf(make([]byte, 0, total), `{%q:%d,"objects":[`, formatKey, format)
	for i, o := range objects {
		one, err := json.Marshal(o)
		if err != nil {
			return nil, err
		}
		if i > 0 {
			data = append(data, ',')
		}
		data = append(data, one...)
	}
	return append(data, "]}"...), nil
}

// window limits the bytes that the decoder buffers for one value. readList refills left after each object.
type window struct {
	r    io.Reader
	left int
}

func (w *window) Read(p []byte) (int, error) {
	if w.left == 0 {
		return 0, fmt.Errorf("an object is larger than %d bytes", maxObjectSize)
	}
	n, err := w.r.Read(p[:min(len(p), w.left)])
	w.left -= n
	return n, err
}

// readObjects makes one pass over a file of EachObject.
func readObjects[T any](in *window, formatKey string, format int, each func(T)) error {
	dec := newDecoder(in)
	if t, err := dec.ReadToken(); err != nil {
		return err
	} else if t.Kind() != '{' {
		return errors.New("it is not a JSON object")
	}
	fileFormat := 0
	seen := map[string]bool{}
	for {
		t, err := dec.ReadToken()
		if err != nil {
			return err
		}
		if t.Kind() == '}' {
			break
		}
		switch name := t.String(); {
		case seen[name]:
			err = fmt.Errorf("field %q occurs twice", name)
		case name == formatKey:
			seen[name] = true
			err = next(dec, &fileFormat)
		case name == "objects":
			seen[name] = true
			err = readList(dec, in, each)
		default:
			err = fmt.Errorf("unknown field %.80q", name)
		}
		if err != nil {
			return err
		}
	}
	if _, err := dec.ReadToken(); !errors.Is(err, io.EOF) {
		return errTrailing
	}
	return checkFormat(fileFormat, format)
}

// readList decodes the list of objects, which may be null, and calls each for every object.
func readList[T any](dec *jsontext.Decoder, in *window, each func(T)) error {
	if t, err := dec.ReadToken(); err != nil || t.Kind() == 'n' {
		return err
	} else if t.Kind() != '[' {
		return errors.New("objects is not a list")
	}
	for n := 0; dec.PeekKind() != ']'; n++ {
		if n == maxObjects {
			return fmt.Errorf("it has more than %d objects", maxObjects)
		}
		var one T
		if err := next(dec, &one); err != nil {
			return fmt.Errorf("objects[%d]: %w", n, err)
		}
		each(one)
		in.left = maxObjectSize
	}
	_, err := dec.ReadToken()
	return err
}

// next strictly decodes the decoder's next value into v.
func next(dec *jsontext.Decoder, v any) error {
	text, err := dec.ReadValue()
	if err != nil {
		return err
	}
	return Unmarshal(text, v)
}
