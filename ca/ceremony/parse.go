package ceremony

import (
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust"
)

// The kinds of steps.
const (
	kindRoot   = "root"
	kindIssuer = "issuer"
	kindCross  = "cross"
	kindCRL    = "crl"
)

// Limits of one ceremony, which must stay small enough to review.
const (
	maxSteps   = 64
	maxRevoked = 10_000
)

// namePattern matches the names of steps and authorities, such as "root-2027". They become file names.
var namePattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?$`)

// reasons holds the reason codes of RFC 5280 section 5.3.1 that a full CRL may have. It lacks certificateHold, because
// nothing here could lift a hold.
var reasons = map[string]int{
	"": 0, "keyCompromise": 1, "cACompromise": 2, "affiliationChanged": 3, "superseded": 4, "cessationOfOperation": 5,
	"privilegeWithdrawn": 9, "aACompromise": 10,
}

// step is a StepConfig with its values parsed.
type step struct {
	StepConfig
	field                  string // its path in the file, such as "steps[2]"
	keyType                ca.KeyType
	notBefore, notAfter    time.Time
	thisUpdate, nextUpdate time.Time
	revoked                []x509.RevocationListEntry
	made                   // filled in by the plan
}

// parse validates a ceremony as far as that needs no other file, and returns its trust domain and its steps.
func parse(c *Config) (trust.Domain, []*step, error) {
	td, err := trust.ParseDomain(c.TrustDomain)
	if err != nil {
		return td, nil, fmt.Errorf("trustDomain: %w; a ceremony covers exactly one trust domain", err)
	}
	switch {
	case c.AuditLog == "":
		return td, nil, errors.New("auditLog is missing; set it to a file, such as ceremony.jsonl")
	case c.Output == "":
		return td, nil, errors.New("output is missing; set it to a directory that does not exist yet")
	case len(c.Steps) == 0:
		return td, nil, errors.New("steps is empty; list the certificates and CRLs to create")
	case len(c.Steps)+len(c.Existing) > maxSteps:
		return td, nil, fmt.Errorf("steps: a ceremony allows at most %d steps and existing authorities", maxSteps)
	}
	taken := map[string]bool{}
	for i, e := range c.Existing {
		field := fmt.Sprintf("existing[%d]", i)
		if err := takeName(taken, e.Name); err != nil {
			return td, nil, fmt.Errorf("%s.name: %w", field, err)
		}
		if e.Certificate == "" {
			return td, nil, fmt.Errorf("%s.certificate is missing; set it to a PEM file", field)
		}
	}
	var steps []*step
	for i, s := range c.Steps {
		p := &step{StepConfig: s, field: fmt.Sprintf("steps[%d]", i)}
		if err := takeName(taken, s.Name); err != nil {
			return td, nil, fmt.Errorf("%s.name: %w", p.field, err)
		}
		if err := p.parse(); err != nil {
			return td, nil, fmt.Errorf("%s (%s): %w", p.field, s.Name, err)
		}
		steps = append(steps, p)
	}
	return td, steps, nil
}

// takeName validates a name and reserves its file names.
func takeName(taken map[string]bool, name string) error {
	if !namePattern.MatchString(name) {
		return fmt.Errorf("%q must be 1 to 40 lower-case letters, digits and dashes", name)
	}
	if taken[name] || taken[name+"-key"] {
		return fmt.Errorf("%q, or the name of its key file, is already in use", name)
	}
	taken[name] = true
	taken[name+"-key"] = true
	return nil
}

// parse checks that the step sets the fields that its kind requires and no others, and parses their values.
func (s *step) parse() error {
	set := map[string]bool{
		"by": s.By != "", "of": s.Of != "", "key": s.Key != nil, "notBefore": s.NotBefore != "", "notAfter": s.NotAfter != "",
		"pathLen": s.PathLen != nil, "number": s.Number != 0, "thisUpdate": s.ThisUpdate != "", "nextUpdate": s.NextUpdate != "",
		"revoked": len(s.Revoked) > 0,
	}
	fields, known := map[string]string{ // "required fields|optional fields"
		kindRoot:   "key notAfter|notBefore pathLen",
		kindIssuer: "by key notAfter|notBefore pathLen",
		kindCross:  "by of notAfter|notBefore pathLen",
		kindCRL:    "by number nextUpdate|thisUpdate revoked",
	}[s.Kind]
	if !known {
		return fmt.Errorf("kind: unknown kind %q; use root, issuer, cross or crl", s.Kind)
	}
	required, optional, _ := strings.Cut(fields, "|")
	for _, f := range slices.Sorted(maps.Keys(set)) {
		must := slices.Contains(strings.Fields(required), f)
		switch {
		case must && !set[f]:
			return fmt.Errorf("%s is missing; kind %s requires %s", f, s.Kind, strings.ReplaceAll(required, " ", ", "))
		case set[f] && !must && !slices.Contains(strings.Fields(optional), f):
			return fmt.Errorf("%s is not allowed for kind %s", f, s.Kind)
		}
	}
	return errors.Join(s.parseTimes(), s.parseKey(), s.parseNumbers(), s.parseRevoked())
}

func (s *step) parseTimes() error {
	for _, t := range []struct {
		name, text string
		into       *time.Time
	}{
		{"notBefore", s.NotBefore, &s.notBefore}, {"notAfter", s.NotAfter, &s.notAfter},
		{"thisUpdate", s.ThisUpdate, &s.thisUpdate}, {"nextUpdate", s.NextUpdate, &s.nextUpdate},
	} {
		if t.text == "" {
			continue
		}
		var err error
		*t.into, err = parseTime(t.text)
		if err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
	}
	return nil
}

func parseTime(text string) (time.Time, error) {
	if t, err := time.Parse(time.DateOnly, text); err == nil {
		return t, nil
	}
	t, err := time.Parse("2006-01-02T15:04:05Z", text)
	if err != nil || t.Nanosecond() != 0 {
		return t, fmt.Errorf("%q must be a date or a UTC time in whole seconds, such as 2026-11-30T00:00:00Z", text)
	}
	return t, nil
}

func (s *step) parseKey() (err error) {
	switch k := s.Key; {
	case k == nil:
		return nil
	case len(slices.DeleteFunc([]string{k.Generate, k.File, k.Request}, func(v string) bool { return v == "" })) != 1:
		return errors.New("key: set exactly one of generate, file and request")
	case k.Request != "" && s.Kind != kindIssuer:
		return errors.New("key.request is only for an issuer; a root must sign itself")
	case k.Generate != "":
		s.keyType, err = ca.ParseKeyType(k.Generate)
		if err != nil {
			return fmt.Errorf("key.generate: %w", err)
		}
	}
	return nil
}

func (s *step) parseNumbers() error {
	if s.PathLen != nil && (*s.PathLen < -1 || *s.PathLen > 10) {
		return fmt.Errorf("pathLen: %d must be 0 to 10, or -1 for unlimited", *s.PathLen)
	}
	if s.Number < 0 {
		return fmt.Errorf("number: %d must be at least 1", s.Number)
	}
	return nil
}

func (s *step) parseRevoked() error {
	if len(s.Revoked) > maxRevoked {
		return fmt.Errorf("revoked: too many entries: %d (limit %d)", len(s.Revoked), maxRevoked)
	}
	for i, r := range s.Revoked {
		serial, ok := new(big.Int).SetString(r.Serial, 16)
		if !ok || len(r.Serial) > 40 || serial.Sign() <= 0 {
			return fmt.Errorf("revoked[%d].serial: %q must be a serial number in hex, as printed by `chancery inspect`",
				i, r.Serial)
		}
		at, err := parseTime(r.Time)
		if err != nil {
			return fmt.Errorf("revoked[%d].time: %w", i, err)
		}
		reason, known := reasons[r.Reason]
		if !known {
			return fmt.Errorf("revoked[%d].reason: unknown reason %q; use %s",
				i, r.Reason, strings.Join(slices.Sorted(maps.Keys(reasons))[1:], ", "))
		}
		s.revoked = append(s.revoked, x509.RevocationListEntry{SerialNumber: serial, RevocationTime: at, ReasonCode: reason})
	}
	return nil
}
