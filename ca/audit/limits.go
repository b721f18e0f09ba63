package audit

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
)

// Limits of a record's fields, in bytes. Each is above any valid value. Even if every byte needs a JSON escape, a line
// stays below MaxLine.
const (
	maxField     = 512
	maxIdentity  = 2048 // as for a SPIFFE ID
	maxDetail    = 8 << 10
	maxChange    = 4 << 10
	maxAudiences = 16
	maxAudience  = 1024
)

// joinToken matches a machine's join token, which is also a valid name, and may be pasted in place of one.
var joinToken = regexp.MustCompile(`chjoin1_[\w.-]+`)

// bound removes join tokens, and shortens the fields that exceed their limits, so that no input makes a long line.
func (r *Record) bound() {
	by := &r.Requester
	for _, s := range [...]*string{
		(*string)(&r.Event), &r.Serial, &r.Profile, &r.Issuer, &r.KeyType, &r.TBSHash, &r.CertHash, &r.TokenID,
		&r.KeyID, &r.Reason, &by.Remote, &by.Method, &by.Cluster, &by.Namespace, &by.ServiceAccount, &by.Pod,
		&by.PodUID, &by.Node, &by.CredentialID, &r.Action, &r.Outcome,
	} {
		shorten(s, maxField)
	}
	for _, s := range [...]*string{&r.SPIFFEID, &r.Actor, &by.User, &by.SPIFFEID, &r.Target} {
		shorten(s, maxIdentity)
	}
	for _, s := range [...]*string{&r.Detail, &r.Target, &r.Change} {
		if strings.Contains(*s, "chjoin1_") {
			*s = joinToken.ReplaceAllString(*s, "(a join token)")
		}
	}
	shorten(&r.Detail, maxDetail)
	shorten(&r.Change, maxChange)
	tooLong := func(s string) bool { return len(s) > maxAudience }
	if n := len(r.Audiences); n > maxAudiences || slices.ContainsFunc(r.Audiences, tooLong) {
		r.Audiences = slices.Clone(r.Audiences[:min(n, maxAudiences)])
		for i := range r.Audiences {
			shorten(&r.Audiences[i], maxAudience)
		}
		if n > maxAudiences {
			r.Audiences = append(r.Audiences, fmt.Sprintf("... (%d audiences)", n))
		}
	}
}

func shorten(s *string, most int) {
	if len(*s) > most {
		*s = fmt.Sprintf("%s (%d bytes)", text.Shorten(*s, most), len(*s))
	}
}
