// Package pkcs11 stores keys in a hardware security module or SoftHSM. It needs cgo and the build tag pkcs11; otherwise
// Open returns an error.
//
// If the token restarts or drops its sessions, the signer that notices reconnects, once per loss. A rejected PIN is not
// retried until its file changes, because tokens lock after a few attempts. A PIN in the URI is rejected, as are keys
// that this package did not create.
package pkcs11

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/collect"
)

// Config says which token to use.
type Config struct {
	URI    *URI
	Logger *slog.Logger
}

// Store is an open token.
type Store interface {
	keys.Store
	io.Closer
}

// URI names a token (RFC 7512).
type URI struct {
	path      map[string]string // of the attributes known
	token     string            // the URI without pin-source
	pinSource string
}

// Files returns the vendor's library and the file of the PIN.
func (u *URI) Files() (module, pin string) { return u.path["module-path"], u.pinSource }

// known are the attributes that a URI may have, in the order in which they are handed on.
var known = []string{"module-path", "token", "serial", "slot-id", "max-sessions"}

// ParseURI reads pkcs11:module-path=FILE;token=LABEL?pin-source=FILE. Instead of token, serial or slot-id may be given;
// max-sessions bounds how many signatures are made at a time.
func ParseURI(s string) (*URI, error) {
	rest, ok := strings.CutPrefix(s, "pkcs11:")
	if !ok || len(s) > 4096 {
		return nil, errors.New("expected a URI such as " +
			"pkcs11:module-path=/usr/lib/softhsm/libsofthsm2.so;token=chancery?pin-source=/etc/chancery/pin")
	}
	path, query, _ := strings.Cut(rest, "?")
	u := &URI{path: map[string]string{}}
	for _, part := range []struct{ text, separator string }{{path, ";"}, {query, "&"}} {
		for attr := range strings.SplitSeq(part.text, part.separator) {
			if attr == "" {
				continue
			}
			if err := u.set(attr); err != nil {
				return nil, err
			}
		}
	}
	u.token = u.encodePath()
	return u, u.check()
}

func (u *URI) set(attr string) error {
	name, raw, _ := strings.Cut(attr, "=")
	value, err := url.PathUnescape(raw)
	if name == "pin-value" {
		return errors.New(
			"pin-value would expose the PIN in the config; write it to a file with mode 0600 and set pin-source " +
				"to that file")
	}
	if err != nil || value == "" || strings.ContainsAny(value, ";?&=\x00\n") {
		return fmt.Errorf("invalid value for %q", name)
	}
	if name == "pin-source" {
		u.pinSource = strings.TrimPrefix(value, "file:")
		return nil
	}
	if _, twice := u.path[name]; twice || !slices.Contains(known, name) {
		return fmt.Errorf("unknown or duplicate attribute %q; use %s and pin-source", name, strings.Join(known, ", "))
	}
	u.path[name] = value
	return nil
}

func (u *URI) check() error {
	tokens := collect.Count([]string{"token", "serial", "slot-id"}, func(k string) bool { return u.path[k] != "" })
	switch {
	case tokens != 1:
		return errors.New("exactly one of token, serial and slot-id must select the token")
	case !filepath.IsAbs(u.path["module-path"]):
		return errors.New("module-path must be the absolute path of the token's PKCS#11 library")
	case !filepath.IsAbs(u.pinSource):
		return errors.New("pin-source must be the absolute path of a PIN file with mode 0600")
	}
	for _, k := range []string{"slot-id", "max-sessions"} {
		n, err := strconv.Atoi(u.path[k])
		tooSmall := n < 0 || (k == "max-sessions" && n < 2)
		if u.path[k] != "" && (err != nil || tooSmall) {
			return fmt.Errorf("%s %q is not a valid number", k, u.path[k])
		}
	}
	return nil
}

// encodePath returns the URI without pin-source.
func (u *URI) encodePath() string {
	var attrs []string
	for _, k := range known {
		if v := u.path[k]; v != "" {
			attrs = append(attrs, k+"="+url.PathEscape(v))
		}
	}
	return "pkcs11:" + strings.Join(attrs, ";")
}
