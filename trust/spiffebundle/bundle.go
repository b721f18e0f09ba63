package spiffebundle

import (
	"bytes"
	"crypto/x509"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Bounds of a bundle.
const (
	MaxBytes       = 1 << 20
	MaxEntries     = 1000 // JWKs, with those that are ignored
	MaxKeys        = 100  // authorities of JWT-SVIDs and WIT-SVIDs that most verifiers accept; a fleet may have more
	MaxRefreshHint = 365 * 24 * time.Hour
)

// MediaType is what a bundle is served as (SPIFFE Federation section 5.2).
const MediaType = "application/json"

// Bundle is the bundle of a trust domain. The JSON does not name the domain; the caller supplies it (SPIFFE Federation
// section 5.1).
type Bundle struct {
	Domain      trust.Domain
	Roots       []*x509.Certificate // in the order of their DER bytes, none twice
	Keys        []Key               // in the order of use and ID
	Sequence    uint64
	HasSequence bool
	RefreshHint time.Duration // whole seconds; 0 if the bundle has none

	// Pin is the fingerprint of the bundle key of the Chancery that published the bundle, or "". Follows lists the
	// pins by which that CA fetches the bundles of its peers. Other implementations ignore both members.
	Pin     string
	Follows []string
	// Learned is what that CA's key history adds to Pin, such as its recovery key. It is zero if there is nothing.
	Learned endorsement.Trust

	// Ignored lists the skipped entries and the reasons.
	Ignored []string
}

// Key is an authority of JWT-SVIDs or WIT-SVIDs. It is kept as it came.
type Key struct {
	Use, ID string
	JWK     jsontext.Value
}

// UseJWT is the Use of a key that verifies JWT-SVIDs.
const UseJWT = "jwt-svid"

// The other uses of entries.
const (
	useX509 = "x509-svid"
	useWIT  = "wit-svid"
)

// Parse reads the bundle of a trust domain.
func Parse(td trust.Domain, data []byte) (*Bundle, error) {
	b, err := parse(td, data)
	if err != nil {
		// The message quotes untrusted input, so it is truncated. No caller unwraps it.
		return nil, fmt.Errorf("SPIFFE bundle of %s: %.300s", td, err)
	}
	return b, nil
}

func parse(td trust.Domain, data []byte) (*Bundle, error) {
	if td.IsZero() {
		return nil, errors.New("no trust domain given")
	}
	if len(data) > MaxBytes {
		return nil, fmt.Errorf("too large: %d bytes (limit %d)", len(data), MaxBytes)
	}
	var doc struct {
		Keys     jsontext.Value    `json:"keys"`
		Sequence jsontext.Value    `json:"spiffe_sequence"`
		Hint     jsontext.Value    `json:"spiffe_refresh_hint"`
		Pin      string            `json:"chancery_pin"`
		Follows  []string          `json:"chancery_follows"`
		Learned  endorsement.Trust `json:"chancery_keys"`
		Domains  jsontext.Value    `json:"trust_domains"`
	}
	if err := object(data, &doc); err != nil { // rejects duplicate names at any level, and invalid UTF-8
		return nil, err
	}
	if doc.Keys == nil && doc.Domains != nil {
		return nil, fmt.Errorf("it is a bundle map; extract one bundle with `jq '.trust_domains[%q]'`", td)
	}
	b := &Bundle{Domain: td, Pin: doc.Pin, Follows: doc.Follows, Learned: doc.Learned}
	if err := b.checkPins(); err != nil {
		return nil, err
	}
	if doc.Sequence != nil {
		if err := integer(doc.Sequence, &b.Sequence); err != nil {
			return nil, fmt.Errorf("spiffe_sequence is %.40s; expected an integer from 0 to 18446744073709551615",
				doc.Sequence)
		}
		b.HasSequence = true
	}
	if doc.Hint != nil {
		var seconds uint64
		if err := integer(doc.Hint, &seconds); err != nil {
			return nil, fmt.Errorf("spiffe_refresh_hint is %.40s; expected an integer number of seconds", doc.Hint)
		}
		b.RefreshHint = time.Duration(min(seconds, uint64(MaxRefreshHint/time.Second))) * time.Second
	}
	if err := b.readEntries(doc.Keys); err != nil {
		return nil, err
	}
	return b, b.arrange()
}

// checkPins requires each of Chancery's pins to be in normal form.
func (b *Bundle) checkPins() error {
	invalid := func(s string) bool {
		pin, err := endorsement.ParsePin(s)
		return err != nil || pin != s
	}
	for _, pin := range []string{b.Learned.Origin, b.Learned.Pin, b.Learned.Recovery} {
		if pin != "" && invalid(pin) {
			return errors.New("each pin in chancery_keys must be 32 lowercase hex digits")
		}
	}
	invalidPin := b.Pin != "" && invalid(b.Pin)
	if invalidPin || len(b.Follows) > MaxEntries || slices.ContainsFunc(b.Follows, invalid) {
		return fmt.Errorf("chancery_pin and at most %d chancery_follows must each be 32 lowercase hex digits",
			MaxEntries)
	}
	return nil
}

// object decodes a JSON object, and rejects null.
func object(data []byte, v any) error {
	if jsontext.Value(data).Kind() != '{' {
		return errors.New("expected a JSON object")
	}
	return json.Unmarshal(data, v)
}

// integer decodes an integer, and rejects null.
func integer(data jsontext.Value, n *uint64) error {
	if data.Kind() != '0' {
		return errors.New("not a number")
	}
	return json.Unmarshal(data, n)
}

// readEntries parses the member "keys", and records in Ignored the entries that it skips.
func (b *Bundle) readEntries(data jsontext.Value) error {
	if data.Kind() != '[' {
		return errors.New("missing keys array; a bundle that trusts nothing must have an empty one")
	}
	var entries []jsontext.Value
	if err := json.Unmarshal(data, &entries); err != nil {
		return err
	}
	if len(entries) > MaxEntries {
		return fmt.Errorf("too many keys: %d (limit %d)", len(entries), MaxEntries)
	}
	for i, e := range entries {
		why, err := b.readEntry(e)
		if err != nil {
			return fmt.Errorf("keys[%d]: %w", i, err)
		}
		if why != "" {
			b.Ignored = append(b.Ignored, fmt.Sprintf("keys[%d]: %s", i, why))
		}
	}
	return nil
}

// readEntry parses one JWK. A non-empty why means that it must be ignored.
func (b *Bundle) readEntry(data jsontext.Value) (why string, err error) {
	var e entry
	if err := object(data, &e); err != nil {
		return "", err
	}
	kty := text(e["kty"])
	use := text(e["use"])
	switch {
	case kty == "":
		return "missing key type (kty)", nil
	case !slices.Contains(keyTypes, kty):
		return fmt.Sprintf("unknown key type %.40q; supported types are %q", kty, keyTypes), nil
	case use == "":
		return "missing use", nil
	case use != useX509 && use != UseJWT && use != useWIT:
		return fmt.Sprintf("unknown use %.40q; supported uses are %s, %s and %s", use, useX509, UseJWT, useWIT), nil
	}
	if private := e.private(); private != "" {
		return "", fmt.Errorf(
			"contains the private key member %s; anyone who can read the bundle can sign with this key", private)
	}
	if use == useX509 {
		root, err := e.certificate(kty)
		if err != nil {
			return "", err
		}
		if root == nil {
			return "X509-SVID key has no certificate (x5c)", nil
		}
		b.Roots = append(b.Roots, root)
		return "", nil
	}
	id := text(e["kid"])
	if id == "" {
		return fmt.Sprintf("%s key has no key ID (kid)", use), nil
	}
	jwk := slices.Clone(data)
	if err := jwk.Compact(); err != nil {
		return "", err
	}
	b.Keys = append(b.Keys, Key{use, id, jwk})
	return "", nil
}

// arrange sorts the entries and enforces the limits.
func (b *Bundle) arrange() error {
	slices.SortFunc(b.Roots, func(x, y *x509.Certificate) int { return bytes.Compare(x.Raw, y.Raw) })
	b.Roots = slices.CompactFunc(b.Roots, (*x509.Certificate).Equal)
	slices.SortFunc(b.Keys, Key.compare)
	seen := make(map[string]bool, len(b.Keys))
	for _, k := range b.Keys {
		// The ID of a WIT-SVID key must be unique in the bundle, so IDs must differ across uses too.
		if seen[k.ID] {
			return fmt.Errorf("the key ID %.40q occurs twice", k.ID)
		}
		seen[k.ID] = true
	}
	_, err := b.Trust() // rejects a certificate that cannot be a root
	return err
}

// Marshal returns the bundle in JSON. Equal bundles have equal bytes.
func (b *Bundle) Marshal() ([]byte, error) {
	keys := []jsontext.Value{}
	for _, r := range b.Roots {
		jwk, err := certificateEntry(r)
		if err != nil {
			return nil, fmt.Errorf("SPIFFE bundle of %s: root %q: %w", b.Domain, r.Subject, err)
		}
		keys = append(keys, jwk)
	}
	for _, k := range b.Keys {
		keys = append(keys, k.JWK)
	}
	doc := struct {
		Sequence *uint64           `json:"spiffe_sequence,omitzero"`
		Hint     int64             `json:"spiffe_refresh_hint,omitzero"`
		Pin      string            `json:"chancery_pin,omitempty"`
		Follows  []string          `json:"chancery_follows,omitempty"`
		Learned  endorsement.Trust `json:"chancery_keys,omitzero"`
		Keys     []jsontext.Value  `json:"keys"`
	}{Hint: int64(b.RefreshHint / time.Second), Pin: b.Pin, Follows: b.Follows, Learned: b.Learned, Keys: keys}
	if b.HasSequence {
		doc.Sequence = &b.Sequence
	}
	data, err := json.Marshal(doc)
	if err != nil {
		return nil, fmt.Errorf("SPIFFE bundle of %s: %w", b.Domain, err)
	}
	return data, nil
}

// ParsePEM reads roots of a trust domain in PEM, DER or base64. Such a bundle has no sequence and no refresh hint.
func ParsePEM(td trust.Domain, data []byte) (*Bundle, error) {
	roots, err := trust.ParseCertificates(data)
	if err != nil {
		return nil, fmt.Errorf("roots of %s: %w", td, err)
	}
	b := &Bundle{Domain: td, Roots: roots}
	if err := b.arrange(); err != nil {
		return nil, err
	}
	return b, nil
}

// FromTrust converts the roots of a bundle's own domain, without its migration bundles. The generation becomes the
// sequence number.
func FromTrust(b *trust.Bundle, hint time.Duration) *Bundle {
	return &Bundle{Domain: b.Domain(), Roots: b.Roots(), Sequence: b.Generation(), HasSequence: true, RefreshHint: hint.Truncate(time.Second)}
}

// Trust converts the roots to a trust.Bundle. The sequence number becomes the generation.
func (b *Bundle) Trust() (*trust.Bundle, error) {
	return trust.NewBundle(b.Domain, b.Sequence, b.Roots)
}

// Same reports whether two bundles are equal, ignoring the sequence number, the refresh hint and the pins.
func (b *Bundle) Same(o *Bundle) bool {
	return b.Domain == o.Domain && slices.EqualFunc(b.Roots, o.Roots, (*x509.Certificate).Equal) &&
		slices.EqualFunc(b.Keys, o.Keys, func(x, y Key) bool { return x.compare(y) == 0 })
}
