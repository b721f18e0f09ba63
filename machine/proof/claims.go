package proof

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

// claims are the attributes of a credential, as decoded JSON with json.Number.
type claims map[string]any

// values returns the scalar values of a claim. A dot in the name selects a member of an object, as in
// google.compute_engine.zone. A member whose own name contains dots is found too.
func (c claims) values(name string) []string {
	if v, ok := c[name]; ok {
		return scalars(v)
	}
	for i, r := range name {
		if inner, ok := c[name[:i]].(map[string]any); ok && r == '.' {
			if found := claims(inner).values(name[i+1:]); found != nil {
				return found
			}
		}
	}
	return nil
}

// scalars returns a JSON value as strings: one for a scalar, all elements for a list, and none for an object.
func scalars(v any) (out []string) {
	switch v := v.(type) {
	case string:
		return []string{v}
	case []string:
		return v
	case json.Number:
		return []string{v.String()}
	case bool:
		return []string{strconv.FormatBool(v)}
	case []any:
		for _, element := range v {
			out = append(out, scalars(element)...)
		}
	}
	return out
}

// Patterns lists the accepted values of a claim. In a config file it is one scalar or a list of them.
type Patterns []string

// UnmarshalJSON also accepts numbers and booleans, which YAML users rarely quote.
func (p *Patterns) UnmarshalJSON(data []byte) error {
	decoder := json.NewDecoder(strings.NewReader(string(data)))
	decoder.UseNumber()
	var v any
	if err := decoder.Decode(&v); err != nil {
		return err
	}
	if _, ok := v.(map[string]any); ok {
		return yamldoc.FieldError("expected a value or a list; write a nested claim as a.b.c")
	}
	list, _ := v.([]any)
	for _, element := range append(list, v) { // v itself, or each element of a list
		if n, ok := element.(json.Number); ok && (len(n) > 15 || strings.ContainsAny(n.String(), ".eE")) {
			return yamldoc.FieldError("write this number in quotes, or YAML may round it")
		}
	}
	*p = scalars(v)
	return nil
}

// rules checks claims and derives a machine's ID and name from them.
type rules struct {
	checks   map[string]*regexp.Regexp
	id, name template
}

// newRules compiles the accepted values of claims, in which * matches any text, and parses the templates for the ID and
// the name.
func newRules(checks map[string]Patterns, id, name string) (r rules, err error) {
	r.checks = map[string]*regexp.Regexp{}
	for claim, patterns := range checks {
		if len(patterns) == 0 || slices.Contains(patterns, "") {
			return r, fmt.Errorf(`claims.%s has no value; use "*" to accept any`, claim)
		}
		var alternatives []string
		for _, p := range patterns {
			alternatives = append(alternatives, strings.ReplaceAll(regexp.QuoteMeta(p), `\*`, ".*"))
		}
		r.checks[claim], err = regexp.Compile("^(?:" + strings.Join(alternatives, "|") + ")$")
		if err != nil {
			return r, fmt.Errorf("claims.%s: %w", claim, err)
		}
	}
	r.id, err = parseIDTemplate(id)
	if err != nil {
		return r, fmt.Errorf("id: %w", err)
	}
	r.name, err = parseNameTemplate(name)
	if err != nil {
		return r, fmt.Errorf("name: %w", err)
	}
	return r, nil
}

// claims returns the claims that checks and templates read.
func (r rules) claims() []string {
	names := slices.Sorted(maps.Keys(r.checks))
	for _, s := range slices.Concat(r.id, r.name) {
		if s.claim != "" {
			names = append(names, s.claim)
		}
	}
	return names
}

// checkClaims returns an error if the rules read a claim that a kind of credential never has.
func (r rules) checkClaims(kind string, known []string) error {
	for _, name := range r.claims() {
		if !slices.Contains(known, name) {
			return fmt.Errorf("%s has no attribute %.60q; use one of %q", kind, name, known)
		}
	}
	return nil
}

// apply checks a credential's claims, and returns a Result in which only Path and Name are set.
func (r rules) apply(c claims) (out Result, err error) {
	for _, name := range slices.Sorted(maps.Keys(r.checks)) {
		switch values := c.values(name); {
		case len(values) == 0:
			return out, refuse(ReasonClaim, "claim %s is missing", name)
		case !slices.ContainsFunc(values, r.checks[name].MatchString):
			return out, refuse(ReasonClaim, "claim %s is %.100q, which is not accepted", name,
				strings.Join(values, ", "))
		}
	}
	out.Path, err = r.id.path(c)
	if err != nil {
		return out, refuse(ReasonClaim, "cannot derive the ID: %v", err)
	}
	out.Name, err = r.name.render(c)
	if err != nil {
		return out, refuse(ReasonClaim, "cannot derive the machine's name: %v", err)
	}
	return out, nil
}
