package proof

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/idpath"
)

// A template derives a machine's ID or name from claims, as in /gce/{project}/vm-{name|lower}. It is a list of path
// segments with at most one placeholder each. That limit, and the rule that a value cannot add a segment, keep
// different claim values from rendering the same text.
type template []segment

// segment is PREFIX{CLAIM|FILTER|...}SUFFIX, or only a prefix.
type segment struct {
	prefix, claim, suffix string
	filters               []string
}

var (
	// segmentSyntax matches the first segment and its slash. In "vm-{name|lower}.x/", the groups are "vm-",
	// "name|lower" and ".x".
	segmentSyntax = regexp.MustCompile(`^([\w.-]*)(?:\{([^{}]+)\}([\w.-]*))?(?:/|$)`)
	// plainValue and pathValue match what a placeholder may render to, without and with the filter path.
	plainValue = regexp.MustCompile(`^[\w.-]+$`)
	pathValue  = regexp.MustCompile(`^[\w./-]+$`)
)

// filters transform a claim's value. The filters first and path leave it unchanged, because segment.value handles them:
// first selects the first of several values, and path allows slashes.
var filters = map[string]func(string) string{
	"user":   func(s string) string { return s[:max(0, strings.LastIndex(s, "@"))] },
	"domain": func(s string) string { _, domain, _ := strings.CutLast(s, "@"); return domain },
	"lower":  strings.ToLower,
	"hash":   func(s string) string { return digest([]byte(s)) },
	"first":  func(s string) string { return s },
	"path":   func(s string) string { return s },
}

// parseTemplate parses segments that are separated by slashes.
func parseTemplate(text string) (t template, _ error) {
	for rest, paths := text, 0; rest != ""; {
		m := segmentSyntax.FindStringSubmatch(rest)
		if m == nil || (m[1] == "" && m[2] == "") {
			return nil, fmt.Errorf("invalid template at %.60q: a segment has letters, digits, dots, dashes, "+
				"underscores and at most one {CLAIM}", rest)
		}
		parts := strings.Split(strings.ReplaceAll(m[2], " ", ""), "|")
		s := segment{prefix: m[1], claim: parts[0], filters: parts[1:], suffix: m[3]}
		if m[2] != "" && s.claim == "" {
			return nil, fmt.Errorf("{%.60s} names no claim", m[2])
		}
		for _, f := range s.filters {
			if filters[f] == nil {
				return nil, fmt.Errorf("unknown filter %.40q; use user, domain, lower, hash, first or path", f)
			}
			if f == "path" {
				paths++
			}
		}
		if paths > 1 {
			return nil, errors.New("the path filter may be used once; with more, two machines could get the same ID")
		}
		t = append(t, s)
		rest = rest[len(m[0]):]
	}
	return t, nil
}

// parseIDTemplate parses the template for the path of a SPIFFE ID, which may be empty.
func parseIDTemplate(text string) (template, error) {
	if text == "" {
		return nil, nil
	}
	rest, ok := strings.CutPrefix(text, "/")
	if !ok || rest == "" {
		return nil, fmt.Errorf("%.80q is not a path, such as /vm/{sub}; the trust domain is the server's", text)
	}
	t, err := parseTemplate(rest)
	if err != nil {
		return nil, err
	}
	if t[0].claim != "" {
		return nil, errors.New("the first segment must be fixed, or a claim could select another workload's ID")
	}
	return t, checkPath(t.example())
}

// example returns the path with "x" for each claim.
func (t template) example() (path string) {
	for _, s := range t {
		path += "/" + s.prefix
		if s.claim != "" {
			path += "x" + s.suffix
		}
	}
	return path
}

// parseNameTemplate parses the template for a machine's name, which may be empty.
func parseNameTemplate(text string) (template, error) {
	t, err := parseTemplate(text)
	unfit := len(t) == 1 && (t[0].claim == "" || slices.Contains(t[0].filters, "path"))
	if len(t) > 1 || unfit {
		return nil, errors.New("a name needs one {CLAIM} and cannot have slashes")
	}
	return t, err
}

// checkPath checks the path of an ID, which must not be one of Chancery's own.
func checkPath(path string) error {
	id, err := trust.ParseID("spiffe://trust-domain" + path)
	if err == nil && id.Reserved() {
		return fmt.Errorf("%.80s is reserved for Chancery", path)
	}
	return err
}

// path renders an ID template. It returns "" for an empty one.
func (t template) path(c claims) (string, error) {
	text, err := t.render(c)
	if err != nil || text == "" {
		return "", err
	}
	path := "/" + text
	if err := checkPath(path); err != nil {
		return "", err
	}
	// A claim may fill in a namespace or an account, but only the template may introduce one.
	if len(slices.Collect(idpath.Owners(path))) > len(slices.Collect(idpath.Owners(t.example()))) {
		return "", fmt.Errorf("policies would take %.200q for a namespace or a service account that the template "+
			"does not name; use the filter hash for the claim with the segment ns or sa", path)
	}
	return path, nil
}

// render fills in the placeholders, and joins the segments with slashes.
func (t template) render(c claims) (string, error) {
	var out []string
	for _, s := range t {
		value, err := s.value(c)
		if err != nil {
			return "", err
		}
		out = append(out, s.prefix+value+s.suffix)
	}
	return strings.Join(out, "/"), nil
}

// value returns the text for the segment's placeholder, or "" if it has none.
func (s segment) value(c claims) (string, error) {
	if s.claim == "" {
		return "", nil
	}
	values := c.values(s.claim)
	if len(values) == 0 || values[0] == "" {
		return "", fmt.Errorf("claim %s is missing", s.claim)
	}
	if len(values) > 1 && !slices.Contains(s.filters, "first") {
		return "", fmt.Errorf("claim %s has %d values; use {%[1]s|first}", s.claim, len(values))
	}
	value := values[0]
	allowed := plainValue
	for _, f := range s.filters {
		value = filters[f](value)
		if f == "path" {
			allowed = pathValue
		}
	}
	if !allowed.MatchString(value) {
		return "", fmt.Errorf("claim %s is %.100q, which does not fit a SPIFFE ID; use a filter, such as {%[1]s|hash}",
			s.claim, values[0])
	}
	return value, nil
}
