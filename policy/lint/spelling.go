package lint

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/chancery-project/chancery/policy"
)

// alphabet has the characters that the values of a field can have, and the message that states the rule.
type alphabet struct {
	chars, rule string
}

const (
	lowerCase = "abcdefghijklmnopqrstuvwxyz0123456789"
	upperCase = "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
)

var alphabets = map[policy.Field]alphabet{
	policy.FieldPrincipal:   {lowerCase + upperCase + "._-/", "a principal has only letters, digits and . _ - /"},
	policy.FieldNamespace:   {lowerCase + "-", "a namespace has only lower-case letters, digits and -"},
	policy.FieldTrustDomain: {lowerCase + "._-", "a trust domain has only lower-case letters, digits and . _ -"},
	policy.FieldServiceAccount: {lowerCase + ".-/",
		"a service account is NAMESPACE/NAME, with only lower-case letters, digits and . -"},
	policy.FieldMethod: {upperCase + "_-", "methods are upper case, and a grant matches only that spelling"},
	policy.FieldHost:   {lowerCase + upperCase + "._-:[]", "a host is a name or address with an optional port"},
	policy.FieldSNI:    {lowerCase + "._-", "a TLS server name is a lower-case DNS name without a port"},
}

const (
	typographicQuotes = "‘’‚‛“”„‟«»‹›"
	whyQuotes         = "typographic quotes are part of the value; use straight ones"
	whyList           = "a comma does not separate values; make each value a list item"
	whyWildcard       = "* is a wildcard only at the start or end"
)

// misspelled returns why a value is outside a field's alphabet, or "".
func misspelled(a alphabet, text string) string {
	i := strings.IndexFunc(text, func(r rune) bool { return !strings.ContainsRune(a.chars, r) })
	if i < 0 {
		return ""
	}
	switch r, _ := utf8.DecodeRuneInString(text[i:]); {
	case strings.Contains(text, "://"):
		return "it is written without a URL scheme"
	case strings.Contains(text, "${"), strings.Contains(text, "{{"), strings.Contains(text, "$("):
		return "it has a variable that was not substituted"
	case r == ',':
		return whyList
	case r == '*':
		return whyWildcard
	case r == '"', r == '\'', r == '`':
		return "the quotes are part of the value"
	case unicode.IsSpace(r):
		return "it contains white space"
	case strings.ContainsRune(`|^$\()+?`, r):
		return "regular expressions are not supported; " + a.rule
	case r >= utf8.RuneSelf:
		return fmt.Sprintf("it contains %#U; %s", r, a.rule)
	}
	return a.rule
}

// urlList finds a list of URLs in one string.
var urlList = regexp.MustCompile(`^https?://[^?]*, ?https?://`)

// mistyped returns why a value of any field looks damaged by an editor or by copying, or "". Where a field is free
// text, such values are possible, but no real header or token has them.
func mistyped(v policy.Value) string {
	first, _ := utf8.DecodeRuneInString(v.Text)
	last, _ := utf8.DecodeLastRuneInString(v.Text)
	starts := v.Type != policy.Suffix
	ends := v.Type != policy.Prefix
	// YAML splits “a, b” in a flow list at the comma, which leaves one quote on each value.
	if strings.ContainsRune(typographicQuotes, first) || strings.ContainsRune("“”", last) {
		return whyQuotes
	}
	if (starts && unicode.IsSpace(first)) || (ends && unicode.IsSpace(last)) {
		return "it starts or ends with white space"
	}
	for _, r := range v.Text {
		if (r != '\t' && unicode.IsControl(r)) || strings.ContainsRune("\u00ad\u200b\u2060\ufeff", r) {
			return fmt.Sprintf("it contains the invisible character %U", r)
		}
	}
	return ""
}

// neverPath returns why no normalized request path can match a value.
func neverPath(v policy.Value, how policy.PathNormalization) string {
	text := v.Text
	switch {
	case v.Type != policy.Suffix && text != "" && !strings.HasPrefix(text, "/"):
		return "a request path starts with /"
	case strings.ContainsAny(text, "?#"):
		return "the query string is not part of the path"
	case strings.Contains(text, "*") && v.Type != policy.Template:
		return whyWildcard + "; within a path use {*} or {**}"
	case strings.Contains(text, ",/"), strings.Contains(text, ", /"):
		return whyList
	case strings.Contains(text, " "):
		return "a space in a request path is written %20"
	}
	// Fill the wildcards, so that only the literal part is normalized.
	before := ""
	after := ""
	switch v.Type {
	case policy.Present:
		return ""
	case policy.Prefix:
		after = "x"
	case policy.Suffix:
		before = "/x"
	case policy.Template:
		text = strings.NewReplacer("{**}", "x", "{*}", "x").Replace(text)
	}
	path := before + text + after
	switch normal, ok := policy.NormalizePath(path, how); {
	case !ok:
		return "proxies reject this path"
	case normal != path:
		return fmt.Sprintf("paths are normalized before they are compared, and %s becomes %s", path, normal)
	}
	return ""
}

// neverHost returns why no Host header can match a value that has only valid characters.
func neverHost(v policy.Value) string {
	_, port, has := strings.Cut(v.Text[strings.LastIndexByte(v.Text, ']')+1:], ":")
	switch {
	case v.Type != policy.Exact:
	case strings.HasPrefix(v.Text, "."):
		return "a host does not start with a dot; write *" + v.Text
	case has && strings.Trim(port, "0123456789") != "":
		return "a colon is followed by a port number, and an IPv6 address is written in brackets"
	}
	return ""
}
