// Package hostname validates the DNS names and common names of workload certificates, and classifies hosts.
package hostname

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/chancery-project/chancery/internal/collect"
)

// Limits of a certificate's names.
const (
	MaxNames      = 64
	MaxCommonName = 64 // ub-common-name of RFC 5280
	maxName       = 253
)

var (
	// label matches one label of a DNS name in lower case, such as "web-1".
	label = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)
	// number matches a last label with which inet_aton may read the whole name as an IPv4 address.
	number = regexp.MustCompile(`(^|\.)([0-9]+|0x[0-9a-f]*)$`)
	// commonName excludes ':' and '/', and so IPv6 addresses, SPIFFE IDs, derived names and Kubernetes' system users.
	commonName = regexp.MustCompile(`^[A-Za-z0-9_]([A-Za-z0-9_.@ -]*[A-Za-z0-9_])?$`)

	errAddress = errors.New("clients may read it as an IP address")
)

// Parse returns a DNS name in lower case and without a trailing dot. Its first label may be the wildcard "*".
func Parse(text string) (string, error) {
	name := strings.TrimSuffix(strings.ToLower(strings.TrimSpace(text)), ".")
	err := check(name)
	if strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf }) {
		err = errors.New("it is not ASCII; write an international name in its xn-- form")
	}
	if err != nil {
		return "", fmt.Errorf("DNS name %.260q is invalid: %w", text, err)
	}
	return name, nil
}

// check validates a DNS name that is already in lower case and has no trailing dot.
func check(name string) error {
	rest, wildcard := strings.CutPrefix(name, "*.")
	switch {
	case len(name) > maxName:
		return fmt.Errorf("it is longer than %d characters", maxName)
	case number.MatchString(name):
		return errAddress
	case wildcard && !strings.Contains(rest, "."):
		return errors.New("a wildcard needs at least two more labels, as in *.example.org")
	}
	for l := range strings.SplitSeq(rest, ".") {
		if !label.MatchString(l) {
			return errors.New("each label must have 1 to 63 letters, digits and inner hyphens")
		}
		if strings.HasPrefix(l, "xn--") {
			if _, err := idna.Registration.ToUnicode(l); err != nil {
				return err
			}
		}
	}
	return nil
}

// CheckCommonName returns an error unless text is a valid common name. It need not be a host name, but clients may use
// it as one, so every rule for DNS names must also be applied to its lower-case form.
func CheckCommonName(text string) error {
	var err error
	switch {
	case len(text) > MaxCommonName:
		err = fmt.Errorf("it is longer than %d characters", MaxCommonName)
	case !commonName.MatchString(text):
		err = errors.New("use ASCII letters, digits and '_', and between them '.', '@', '-' and spaces")
	case number.MatchString(strings.ToLower(text)):
		err = errAddress
	default:
		return nil
	}
	return fmt.Errorf("common name %.80q is invalid: %w", text, err)
}

// FirstThatFits returns the first DNS name that is short enough for a common name, or "".
func FirstThatFits(dns []string) string {
	return collect.Find(dns, func(name string) bool { return len(name) <= MaxCommonName })
}

// LooksLikeHost reports whether OpenSSL applies DNS constraints to a common name, in a certificate without DNS names.
func LooksLikeHost(commonName string) bool {
	return strings.Contains(commonName, ".") && !strings.ContainsAny(commonName, "@ ")
}

// IsIP reports whether a host is an IP address.
func IsIP(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// IsLoopback reports whether a host is localhost or a loopback address.
func IsLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && ip.IsLoopback())
}
