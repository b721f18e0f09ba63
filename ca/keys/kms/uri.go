package kms

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
)

// URI says which service holds the keys, and where in it.
type URI struct {
	scheme string
	attrs  map[string]string
}

// attribute describes the valid values of an attribute of a URI.
type attribute struct {
	form     text.Pattern
	required bool
	like     string // describes a valid value, for errors
}

// accepts reports whether a value has the attribute's form. An attribute without a form names a file.
func (a attribute) accepts(value string) bool {
	if a.form != nil {
		return a.form.MatchString(value)
	}
	return filepath.IsAbs(value) && !strings.ContainsAny(value, "\x00\n")
}

var (
	file  = attribute{like: "an absolute path"}
	quota = attribute{text.NewPattern(`^[1-9][0-9]{0,5}$`), false, "a number of signatures per second"}
)

// schemes are the services, and what their URIs may say.
var schemes = map[string]map[string]attribute{
	"awskms": {
		"region": {text.NewPattern(`^[a-z]{2}[a-z0-9-]{2,28}[0-9]$`), true, "a region, such as eu-central-1"},
		"profile": {text.NewPattern(`^[A-Za-z0-9_.-]{1,64}$`), false,
			"a profile in the AWS shared config files"},
		"role":             {roleForm, false, "the ARN of an IAM role, such as arn:aws:iam::111122223333:role/chancery"},
		"quota":            quota,
		"credentials-file": file,
	},
	"gcpkms": {
		"ring":             {ringForm, true, "projects/PROJECT/locations/LOCATION/keyRings/RING"},
		"protection-level": {text.NewPattern(`^(software|hsm)$`), false, "software or hsm"},
		"quota":            quota,
		"credentials-file": file,
	},
	"azurekms": {
		"vault": {text.NewPattern(`^[A-Za-z][A-Za-z0-9-]{1,22}[A-Za-z0-9]$`), true, "the name of a Key Vault"},
		"hsm":   {text.NewPattern(`^(true|false)$`), false, "true or false"},
		"quota": quota,
	},
}

// roleForm matches an IAM role such as arn:aws:iam::111122223333:role/chancery, and captures the part before "role/".
var roleForm = text.NewPattern(`^(arn:aws[a-z-]{0,20}:iam::[0-9]{12}:)role/[A-Za-z0-9+=,.@_/-]{1,576}$`)

// ringForm matches projects/PROJECT/locations/LOCATION/keyRings/RING.
var ringForm = text.NewPattern(`^projects/[a-z0-9:.-]{4,63}/locations/[a-zA-Z0-9_-]{1,63}/keyRings/[a-zA-Z0-9_-]{1,63}$`)

const examples = "awskms:region=eu-central-1, gcpkms:ring=projects/P/locations/L/keyRings/R or azurekms:vault=NAME"

// ParseURI reads SCHEME:NAME=VALUE;NAME=VALUE.
func ParseURI(s string) (*URI, error) {
	scheme, rest, ok := strings.Cut(s, ":")
	known := schemes[scheme]
	if !ok || known == nil || len(s) > 1024 {
		return nil, errors.New("expected a URI such as " + examples)
	}
	u := &URI{scheme, map[string]string{}}
	for part := range strings.SplitSeq(rest, ";") {
		name, value, _ := strings.Cut(part, "=")
		a, ok := known[name]
		if _, twice := u.attrs[name]; !ok || twice {
			return nil, fmt.Errorf("unknown or duplicate attribute %.40q; %s supports %s",
				name, scheme, strings.Join(slices.Sorted(maps.Keys(known)), ", "))
		}
		if !a.accepts(value) {
			return nil, fmt.Errorf("%s must be %s", name, a.like)
		}
		u.attrs[name] = value
	}
	for name, a := range known {
		if a.required && u.attrs[name] == "" {
			return nil, fmt.Errorf("%s is missing; expected %s", name, a.like)
		}
	}
	return u, nil
}

// String returns the URI, which holds no secret.
func (u *URI) String() string {
	parts := make([]string, 0, len(u.attrs))
	for _, name := range slices.Sorted(maps.Keys(u.attrs)) {
		parts = append(parts, name+"="+u.attrs[name])
	}
	return u.scheme + ":" + strings.Join(parts, ";")
}
