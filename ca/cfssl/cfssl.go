// Package cfssl converts the signing profiles in a cfssl config file to profiles of package ca.
//
// Settings are decoded strictly into the types of cfssl's config package, which also resolves the usage names.
// config.LoadConfig is not used: it ignores unknown fields and misspelt usages, logs, and reads the files and
// environment variables that auth keys refer to.
//
// A setting that would change its meaning is an error that names the field and the reason: CA certificates, extensions
// from CSRs, fixed dates, unsupported usages, name filters, remote signers and lifetimes above the limit. An imported
// profile never grants more than the original.
package cfssl

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cloudflare/cfssl/config"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/lib/text/human"
)

// MaxBytes bounds a config file.
const MaxBytes = 1 << 20

// Profile is an imported profile.
type Profile struct {
	Name   string
	Config ca.ProfileConfig
	Notes  []string // ignored settings, and why that is safe
}

// file is a config of cfssl, of which only signing concerns us.
type file struct {
	Signing struct {
		Profiles map[string]settings `json:"profiles"`
		Default  settings            `json:"default"`
	} `json:"signing"`
	OCSP     jsontext.Value            `json:"ocsp"`
	AuthKeys map[string]config.AuthKey `json:"auth_keys"` // only validated; never quoted in errors
	Remotes  map[string]string         `json:"remotes"`
}

// settings are the fields of a profile, not decoded yet.
type settings map[string]jsontext.Value

// Import reads a config of cfssl and returns the profile of that name ("default" is signing.default, unless a profile
// has that name), or for "" all of signing.profiles, by name. One refused setting refuses everything that was asked for;
// the error lists all of them.
func Import(data []byte, name string) ([]Profile, error) {
	if len(data) > MaxBytes {
		return nil, fmt.Errorf("file is larger than %d bytes", MaxBytes)
	}
	var f file
	if err := decode(data, &f); err != nil {
		return nil, err
	}
	chosen := f.Signing.Profiles
	if name != "" {
		s, ok := chosen[name]
		if !ok && name == "default" && f.Signing.Default != nil {
			s = f.Signing.Default
			ok = true
		}
		if !ok {
			return nil, fmt.Errorf("profile %q not found; available profiles: %s",
				name, strings.Join(slices.Sorted(maps.Keys(chosen)), ", "))
		}
		chosen = map[string]settings{name: s}
	}
	if len(chosen) == 0 {
		return nil, errors.New("signing.profiles is empty; to import signing.default, select the profile named default")
	}
	var out []Profile
	var refused []error
	for _, n := range slices.Sorted(maps.Keys(chosen)) {
		p, err := importProfile(n, chosen[n])
		if err != nil {
			refused = append(refused, err)
			continue
		}
		out = append(out, p)
	}
	return out, errors.Join(refused...)
}

// importer collects what one profile becomes.
type importer struct {
	Profile
	errs []error
}

func (i *importer) refuse(field, format string, args ...any) {
	i.errs = append(i.errs, fmt.Errorf("profile %s: %s: %w", i.Name, field, fmt.Errorf(format, args...)))
}

func (i *importer) note(format string, args ...any) {
	i.Notes = append(i.Notes, fmt.Sprintf(format, args...))
}

func importProfile(name string, s settings) (Profile, error) {
	i := &importer{Name: name}
	for _, required := range []string{"usages", "expiry"} {
		if _, ok := s[required]; !ok {
			i.refuse(required, "required field is missing")
		}
	}
	for _, field := range slices.Sorted(maps.Keys(s)) {
		read, known := fields[field]
		if !known {
			i.refuse(field, "unknown field, which cfssl would ignore; check the spelling")
			continue
		}
		read(i, field, s[field])
	}
	if len(i.errs) == 0 { // the limits of profiles here
		if _, err := ca.NewProfile(name, i.Config); err != nil {
			i.errs = append(i.errs, err)
		}
	}
	return i.Profile, errors.Join(i.errs...)
}

// A reader takes one field of a profile.
type reader func(i *importer, field string, value jsontext.Value)

// fields holds every field that a profile of cfssl 1.7.1 can have.
var fields = map[string]reader{
	"usages":        readUsages,
	"expiry":        readExpiry,
	"backdate":      readBackdate,
	"ca_constraint": readCAConstraint,
	"auth_remote":   readAuthRemote,
	"CSRWhitelist":  readCSRWhitelist,
	"auth_key":      readAuthKey,
	"prev_auth_key": readAuthKey,

	"lint_error_level":     noteUnlessEmpty("Chancery always lints certificates and treats every finding as an error"),
	"ignored_lints":        refuseUnlessEmpty("lints cannot be disabled"),
	"ignored_lint_sources": refuseUnlessEmpty("lints cannot be disabled"),

	"copy_extensions": refuseUnlessEmpty(
		"copying extensions from the CSR is not supported; only its public key is used"),
	"allowed_extensions": refuseUnlessEmpty(
		"copying extensions from requests is not supported; only the public key is used"),
	"ClientProvidesSerialNumbers": refuseUnlessEmpty("serial numbers are always generated by the server"),
	"not_before":                  refuseUnlessEmpty("a fixed start date is not supported; use backdate"),
	"not_after":                   refuseUnlessEmpty("a fixed expiry date is not supported; use expiry"),
	"name_whitelist": refuseUnlessEmpty(
		"the pattern is unanchored and does not apply to IP addresses; use idPaths instead"),
	"remote": refuseUnlessEmpty(
		"remote signers cannot be imported; import the remote signer's own config file"),
	"issuer_urls": refuseUnlessEmpty(
		"the authority information access extension is not supported; certificates are delivered with their " +
			"chain"),
	"ocsp_url":      refuseUnlessEmpty("OCSP responder URLs are not supported"),
	"ocsp_no_check": refuseUnlessEmpty("OCSP responder certificates are not supported"),
	"crl_url": refuseUnlessEmpty(
		"CRL distribution points are not supported; verifiers that rely on one would no longer find the CRL"),
	"ct_log_servers": refuseUnlessEmpty("Certificate Transparency logs are not supported"),
	"cert_store": refuseUnlessEmpty(
		"cfssl certificate databases are not supported; certificates are recorded in the server's own log"),
	"Policies": refuseUnlessEmpty("certificate policies are not supported"),
	"policies": refuseUnlessEmpty("certificate policies are not supported"),
}

func refuseUnlessEmpty(why string) reader {
	return func(i *importer, field string, value jsontext.Value) {
		if !empty(value) {
			i.refuse(field, "%s", why)
		}
	}
}

func noteUnlessEmpty(why string) reader {
	return func(i *importer, field string, value jsontext.Value) {
		if !empty(value) {
			i.note("%s is ignored: %s", field, why)
		}
	}
}

// empty reports whether a value is equivalent to omitting the field.
func empty(v jsontext.Value) bool {
	compact := v.Clone()
	if compact.Compact() != nil {
		return false
	}
	switch string(compact) {
	case "null", "false", "0", `""`, "[]", "{}", `"0001-01-01T00:00:00Z"`:
		return true
	}
	return false
}

const supportedUsages = "supported usages are signing, key encipherment, server auth, client auth"

// readUsages takes the usages that certificates here have: digitalSignature, serverAuth and clientAuth, always, and
// keyEncipherment for RSA keys if the profile says so.
func readUsages(i *importer, field string, value jsontext.Value) {
	var list []string
	if err := decode(value, &list); err != nil {
		i.refuse(field, "%w", err)
		return
	}
	has := map[string]bool{}
	for _, u := range list {
		usage, extended, unknown := (&config.SigningProfile{Usage: []string{u}}).Usages()
		switch {
		case len(unknown) > 0:
			i.refuse(field, "unknown usage %q, which cfssl would ignore; %s", u, supportedUsages)
		case usage == x509.KeyUsageDigitalSignature:
			has["digital signature"] = true
		case slices.Contains(extended, x509.ExtKeyUsageServerAuth):
			has["server auth"] = true
		case slices.Contains(extended, x509.ExtKeyUsageClientAuth):
			has["client auth"] = true
		case usage == x509.KeyUsageKeyEncipherment:
			i.Config.KeyEncipherment = true
		case usage&(x509.KeyUsageCertSign|x509.KeyUsageCRLSign) != 0:
			i.refuse(field, "%q is a CA usage; create CAs with `chancery authority ceremony -c FILE`", u)
		case slices.Contains(extended, x509.ExtKeyUsageAny):
			i.refuse(field, "%q allows every usage", u)
		default:
			i.refuse(field, "unsupported usage %q; %s", u, supportedUsages)
		}
	}
	for _, u := range []string{"digital signature", "server auth", "client auth"} {
		if !has[u] {
			i.refuse(field, "Chancery certificates always have %q, which this profile does not grant", u)
		}
	}
}

func readExpiry(i *importer, field string, value jsontext.Value) {
	d, ok := readDuration(i, field, value)
	if !ok {
		return
	}
	switch {
	case d > ca.LeafTTLLimit:
		i.refuse(field, "%s is above the limit of %s", human.FlagValue(d), human.FlagValue(ca.LeafTTLLimit))
	case d < ca.MinTTL:
		i.refuse(field, "%s is below the minimum of %s", human.FlagValue(d), ca.MinTTL)
	}
	i.Config.DefaultTTL = d.String()
	i.Config.MaxTTL = d.String()
}

func readBackdate(i *importer, field string, value jsontext.Value) {
	if empty(value) {
		return // cfssl takes 5m then; a profile here takes its own default, which is shorter
	}
	if d, ok := readDuration(i, field, value); ok {
		i.Config.Backdate = d.String()
	}
}

func readDuration(i *importer, field string, value jsontext.Value) (time.Duration, bool) {
	var text string
	if err := decode(value, &text); err != nil {
		i.refuse(field, "%w", err)
		return 0, false
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		i.refuse(field, "%q is not a duration, such as 24h", text)
		return 0, false
	}
	return d, true
}

func readCAConstraint(i *importer, field string, value jsontext.Value) {
	var c config.CAConstraint
	if err := decode(value, &c); err != nil {
		i.refuse(field, "%w", err)
		return
	}
	if c != (config.CAConstraint{}) {
		i.refuse(field+".is_ca", "CA profiles are not supported; create CAs with `chancery authority ceremony -c FILE`")
	}
}

func readAuthRemote(i *importer, field string, value jsontext.Value) {
	var r config.AuthRemote
	if err := decode(value, &r); err != nil {
		i.refuse(field, "%w", err)
		return
	}
	if r != (config.AuthRemote{}) {
		i.refuse(field, "remote signers cannot be imported; import the remote signer's own config file")
	}
}

func readCSRWhitelist(i *importer, field string, value jsontext.Value) {
	var w *config.CSRWhitelist
	if err := decode(value, &w); err != nil {
		i.refuse(field, "%w", err)
		return
	}
	if w != nil && !w.PublicKey {
		i.refuse(field, "must allow PublicKey, the only part of a CSR that Chancery uses")
		return
	}
	if w != nil {
		i.note("%s is ignored: only the public key is taken from a CSR", field)
	}
}

func readAuthKey(i *importer, field string, value jsontext.Value) {
	var name string
	if err := decode(value, &name); err != nil {
		i.refuse(field, "%w", err)
		return
	}
	if name != "" {
		i.note("%s is ignored: callers authenticate with a token or a certificate", field)
	}
}

// decode parses JSON strictly. Errors give the location but never the value, because the file contains secrets.
func decode(data []byte, into any) error {
	err := json.Unmarshal(bytes.TrimSpace(data), into, json.RejectUnknownMembers(true))
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		if errors.Is(e, json.ErrUnknownName) {
			return fmt.Errorf("unknown field %s", e.JSONPointer)
		}
		return fmt.Errorf("%s has the wrong JSON type %s", where(e.JSONPointer), e.JSONKind)
	}
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		if errors.Is(e, jsontext.ErrDuplicateName) {
			return fmt.Errorf("%s occurs twice", where(e.JSONPointer))
		}
		return fmt.Errorf("invalid JSON at byte %d", e.ByteOffset)
	}
	return errors.New("invalid JSON")
}

func where(p jsontext.Pointer) string {
	return cmp.Or(string(p), "the value")
}
