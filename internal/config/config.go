package config

import (
	"encoding/json/v2"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"reflect"
	"time"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// maxConfig bounds a config file, in bytes.
const maxConfig = 1 << 20

// ErrMissing is returned by Read for an empty path.
var ErrMissing = errors.New("no config file given; use -c FILE")

// Read returns the bytes of a config file.
func Read(path string) ([]byte, error) {
	if path == "" {
		return nil, ErrMissing
	}
	data, err := infile.Read(path, maxConfig)
	if err != nil {
		return nil, fmt.Errorf("reading config: %w", err)
	}
	return data, nil
}

// Decode strictly decodes YAML into a struct with json tags. Field names are case-sensitive, and unknown or
// duplicate fields are errors, as are optional groups without a value. Errors give the field's path, such as
// clusters[0].issuer, and the expected value.
func Decode(data []byte, into any) error {
	doc, err := yamldoc.One(data)
	if err != nil {
		return err
	}
	// Claims decide who may enroll, so YAML must not reinterpret them.
	if err := yamldoc.CheckLiteral(data, "claims"); err != nil {
		return err
	}
	err = unmarshal(doc, into)
	// Durations and addresses are strings in a config, and quoting a bare number would only lead to another error.
	if e, ok := errors.AsType[*json.SemanticError](err); ok && e.JSONKind == '0' && e.GoType == reflect.TypeFor[string]() {
		return fmt.Errorf("%s should be a string, not a number: write a duration like 90s or 7d, an address like "+
			"127.0.0.1:8443, or else quote it", yamldoc.FieldPath(e.JSONPointer))
	}
	if err != nil {
		return yamldoc.DecodingError(err)
	}
	return checkBlankGroups(data, reflect.ValueOf(into))
}

// SetDefault sets *s to def if it is empty.
func SetDefault(s *string, def string) {
	if *s == "" {
		*s = def
	}
}

// Absolute resolves non-empty relative paths against the directory of the config file.
func Absolute(file string, paths ...*string) error {
	dir, err := filepath.Abs(filepath.Dir(file))
	if err != nil {
		return fmt.Errorf("resolving the directory of %s: %w", file, err)
	}
	for _, p := range paths {
		if *p != "" && !filepath.IsAbs(*p) {
			*p = filepath.Join(dir, *p)
		}
	}
	return nil
}

// File is a config field that names a file or directory, and its value.
type File struct{ Field, Path string }

// CheckDistinct fails if a file that is written has another use, because one would overwrite the other.
func CheckDistinct(written, read []File) error {
	taken := map[string]string{}
	for _, f := range written {
		if f.Path == "" {
			continue
		}
		path := filepath.Clean(f.Path)
		if other, twice := taken[path]; twice {
			return fmt.Errorf("%s and %s are both %s; they must be different paths", other, f.Field, path)
		}
		taken[path] = f.Field
	}
	for _, f := range read {
		if other, twice := taken[filepath.Clean(f.Path)]; twice && f.Path != "" {
			return fmt.Errorf("%s, which is written, and %s are both %s; they must be different paths",
				other, f.Field, filepath.Clean(f.Path))
		}
	}
	return nil
}

// Duration parses a config field that holds a non-negative duration (see text.ParseDuration). An empty value is 0.
func Duration(field, s string) (time.Duration, error) {
	if s == "" {
		return 0, nil
	}
	d, err := text.ParseDuration(s)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", field, err)
	}
	if d < 0 {
		return 0, fmt.Errorf("%s: %s is negative; use a value like 90s, 15m, 24h or 7d", field, s)
	}
	return d, nil
}

// CheckAddress checks a field that holds host:port.
func CheckAddress(field, addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err == nil {
		_, err = net.LookupPort("tcp", port)
	}
	if err != nil {
		return fmt.Errorf("%s: %q is not host:port, such as 127.0.0.1:8443", field, addr)
	}
	return nil
}
