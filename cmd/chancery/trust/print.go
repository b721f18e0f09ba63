package trust

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// domainJSON is a trust domain in -o json. docs/clusters/federation.md promises its shape.
type domainJSON struct {
	TrustDomain  string            `json:"trustDomain"`
	Standing     string            `json:"standing"` // own, kin, former or federated
	Sequence     *uint64           `json:"sequence,omitempty"`
	Roots        []rootJSON        `json:"roots"`
	JWTKeys      []string          `json:"jwtKeys,omitempty"`   // their IDs
	BundleKey    string            `json:"bundleKey,omitempty"` // the pin, if the domain's CA is a Chancery
	Since        *time.Time        `json:"since,omitempty"`     // when this bundle came; absent if there is none yet
	From         string            `json:"from,omitempty"`      // the URL, or the admin, that it came from
	Relationship *relationshipJSON `json:"relationship,omitempty"`
	Failure      string            `json:"trouble,omitempty"` // why the server's bundle cannot be read
}

type rootJSON struct {
	ID        string    `json:"id"` // subject key identifier in hex
	Subject   string    `json:"subject"`
	NotBefore time.Time `json:"notBefore"`
	NotAfter  time.Time `json:"notAfter"`
	SHA256    string    `json:"sha256"` // of the certificate
}

// relationshipJSON says how a foreign bundle is kept up to date.
type relationshipJSON struct {
	URL            string     `json:"url"`
	Profile        string     `json:"profile"`
	EndpointID     string     `json:"endpointID,omitempty"`
	RefreshSeconds float64    `json:"refreshHintSeconds,omitempty"`
	LastSuccess    *time.Time `json:"lastSuccess,omitempty"` // as of this server
	LastTry        *time.Time `json:"lastTry,omitempty"`
	NextTry        *time.Time `json:"nextTry,omitempty"` // absent unless this server is the leader
	Error          string     `json:"error,omitempty"`   // of the last try
}

func domainOf(d *chanceryv1.TrustedDomain) domainJSON {
	x := domainJSON{TrustDomain: d.GetTrustDomain(), Standing: d.GetStanding(), Roots: []rootJSON{},
		Since: rpc.OptionalTime(d.GetSince()), From: d.GetActor()}
	switch b, err := parse(d.GetTrustDomain(), d.GetBundle()); {
	case err != nil:
		x.Failure = err.Error()
	case b != nil:
		if b.HasSequence {
			x.Sequence = &b.Sequence
		}
		x.Roots = rootsOf(b.Roots)
		x.JWTKeys = jwtKeysOf(b)
		x.BundleKey = b.Pin
	}
	if r := d.GetRelationship(); r != nil {
		x.Relationship = &relationshipJSON{
			URL: r.GetUrl(), Profile: r.GetProfile(), EndpointID: r.GetEndpointSpiffeId(),
			RefreshSeconds: r.GetRefreshHint().AsDuration().Seconds(),
			LastSuccess:    rpc.OptionalTime(r.GetLastSuccess()), LastTry: rpc.OptionalTime(r.GetLastTry()),
			NextTry: rpc.OptionalTime(r.GetNextTry()), Error: r.GetError(),
		}
	}
	return x
}

// jwtKeysOf returns the IDs of a bundle's JWT keys, except those that one of the others has too.
func jwtKeysOf(b *spiffebundle.Bundle, others ...*spiffebundle.Bundle) (ids []string) {
	for _, k := range b.Keys {
		same := func(o spiffebundle.Key) bool { return bytes.Equal(o.JWK, k.JWK) }
		has := func(o *spiffebundle.Bundle) bool { return slices.ContainsFunc(o.Keys, same) }
		if k.Use == spiffebundle.UseJWT && !slices.ContainsFunc(others, has) {
			ids = append(ids, k.ID)
		}
	}
	return ids
}

func rootsOf(certs []*x509.Certificate) []rootJSON {
	all := []rootJSON{}
	for _, c := range certs {
		sum := sha256.Sum256(c.Raw)
		all = append(all,
			rootJSON{pki.ID(c), c.Subject.String(), c.NotBefore.UTC(), c.NotAfter.UTC(), hex.EncodeToString(sum[:])})
	}
	return all
}

// oneLine makes untrusted text safe to print on one line.
func oneLine(s string) string { return process.Printable(health.OneLine(s)) }

func printList(out io.Writer, format string, domains []*chanceryv1.TrustedDomain, now time.Time) error {
	all := []domainJSON{}
	for _, d := range domains {
		all = append(all, domainOf(d))
	}
	if format == "json" {
		return process.WriteJSON(out, map[string]any{"time": now.UTC(), "domains": all})
	}
	table := cli.Table{{"TRUST DOMAIN", "RELATION", "ROOTS", "SEQUENCE", "AGE", "NEXT REFRESH", "ERROR"}}
	for _, x := range all {
		table.Add(x.TrustDomain, x.Standing, len(x.Roots), x.number(), x.age(now), x.next(now), x.failure())
	}
	return table.Print(out)
}

func (x *domainJSON) number() string {
	if x.Sequence == nil {
		return "-"
	}
	return fmt.Sprint(*x.Sequence)
}

func (x *domainJSON) age(now time.Time) string {
	if x.Since == nil {
		return "-"
	}
	return health.Span(max(0, now.Sub(*x.Since)))
}

// next says when the bundle is fetched next, for the column NEXT REFRESH.
func (x *domainJSON) next(now time.Time) string {
	switch r := x.Relationship; {
	case x.Standing != "federated":
		return "-"
	case r == nil && x.From == document.ActorParent:
		return "by parent"
	case r == nil:
		return "never"
	case r.NextTry == nil:
		return "elsewhere" // only the leader fetches
	default:
		return "in " + health.Span(max(0, r.NextTry.Sub(now)))
	}
}

// failure says what is wrong with a domain's bundle, or returns "-".
func (x *domainJSON) failure() string {
	switch r := x.Relationship; {
	case x.Failure != "":
		return oneLine(x.Failure)
	case r != nil && r.Error != "":
		return oneLine(r.Error)
	case x.Since == nil:
		return "there is no bundle yet"
	case len(x.Roots) == 0 && len(x.JWTKeys) > 0:
		return "only its JWT-SVIDs are trusted"
	case len(x.Roots) == 0 && x.Standing != "former":
		return "it is not trusted"
	}
	return "-"
}

// lines are lines of text for people.
type lines struct{ strings.Builder }

func (l *lines) add(format string, args ...any) {
	fmt.Fprintln(l, oneLine(fmt.Sprintf(format, args...)))
}

func printDomain(out io.Writer, format string, d *chanceryv1.TrustedDomain, now time.Time) error {
	x := domainOf(d)
	var l lines
	l.add("trust domain %s (%s)", x.TrustDomain, x.Standing)
	switch {
	case x.Since == nil:
		l.add("  bundle    there is none yet")
	case x.From != "":
		l.add("  bundle    number %s, stored at %s (%s ago), from %s",
			x.number(), text.Time(*x.Since), x.age(now), x.From)
	default:
		l.add("  bundle    number %s, with a root of %s (%s ago)", x.number(), text.Time(*x.Since), x.age(now))
	}
	if r := x.Relationship; r != nil {
		how := r.Profile
		if r.EndpointID != "" {
			how += " as " + r.EndpointID
		}
		l.add("  endpoint  %s (%s)", r.URL, how)
		if r.LastTry != nil && r.LastSuccess != nil {
			l.add("  fetched   at %s; last tried at %s", text.Time(*r.LastSuccess), text.Time(*r.LastTry))
		} else if r.LastTry != nil {
			l.add("  fetched   not since this server started; last tried at %s", text.Time(*r.LastTry))
		}
		l.add("  next      %s", x.next(now))
	}
	if x.BundleKey != "" {
		l.add("  pin       bundle key %s", x.BundleKey)
	}
	if t := x.failure(); t != "-" {
		l.add("  error     %s", t)
	}
	for i := range x.Roots {
		l.add("  root      %s", x.Roots[i].line())
		l.add("            SHA-256 %s", x.Roots[i].SHA256)
	}
	for _, id := range x.JWTKeys {
		l.add("  JWT key   %s", id)
	}
	return cli.Printf(out, format, x, "%s", &l)
}

func (r *rootJSON) line() string {
	return fmt.Sprintf("%s, %s, expires %s", r.ID, r.Subject, text.Time(r.NotAfter))
}

// printBundle prints a bundle for others to read.
func printBundle(out io.Writer, form string, d *chanceryv1.TrustedDomain) error {
	b, err := parse(d.GetTrustDomain(), d.GetBundle())
	if err != nil {
		return fmt.Errorf("trust export: %w", err)
	}
	if b == nil {
		return fmt.Errorf("trust export: the server has no bundle of %s yet", d.GetTrustDomain())
	}
	if form == "pem" {
		_, err = out.Write(trust.EncodeCertificates(b.Roots...))
	} else {
		_, err = fmt.Fprintf(out, "%s\n", d.GetBundle())
	}
	return err
}

func printDiff(out io.Writer, format string, from, to *spiffebundle.Bundle, gone, came []*x509.Certificate) error {
	result := map[string]any{
		"trustDomain": from.Domain.String(), "same": len(gone)+len(came) == 0,
		"gone": rootsOf(gone), "came": rootsOf(came),
	}
	var l lines
	for _, r := range rootsOf(gone) {
		l.add("- %s", r.line())
	}
	for _, r := range rootsOf(came) {
		l.add("+ %s", r.line())
	}
	if l.Len() == 0 {
		l.add("The roots of %s are the same (%s).", from.Domain, text.Count(len(to.Roots), "root"))
	}
	for _, id := range jwtKeysOf(from, to) {
		l.add("- JWT key %s", id)
	}
	for _, id := range jwtKeysOf(to, from) {
		l.add("+ JWT key %s", id)
	}
	if from.Pin != "" && to.Pin == "" {
		l.add("- bundle key %s", from.Pin)
	} else if from.Pin != "" && from.Pin != to.Pin {
		l.add("The bundle key changes from %s to %s: that CA has replaced it, or this is another CA.", from.Pin, to.Pin)
	}
	if from.HasSequence && to.HasSequence && from.Sequence != to.Sequence {
		l.add("The bundle's number changes from %d to %d.", from.Sequence, to.Sequence)
	}
	return cli.Printf(out, format, result, "%s", &l)
}

// printImported describes the imported bundle b, and what the previous one had that b lacks.
func printImported(out io.Writer, format string, before, b *spiffebundle.Bundle, changed bool) error {
	warnings := pki.OfOtherDomains(b.Domain.String(), b.Roots)
	for _, r := range rootsOf(b.Roots) {
		if time.Now().After(r.NotAfter) {
			warnings = append(warnings, fmt.Sprintf("root %s expired at %s", r.ID, text.Time(r.NotAfter)))
		}
	}
	gone := rootsOf(without(before.Roots, b.Roots))
	result := map[string]any{
		"trustDomain": b.Domain.String(), "changed": changed, "roots": rootsOf(b.Roots), "gone": gone,
	}
	if len(warnings) > 0 {
		result["warnings"] = warnings
	}
	var l lines
	for _, warning := range warnings {
		l.add("Warning: %s.", warning)
	}
	if !changed {
		l.add("The server already has this bundle of %s.", b.Domain)
		return cli.Printf(out, format, result, "%s", &l)
	}
	if len(b.Roots) == 0 {
		l.add("Imported the bundle of %s. It has no roots, so that domain's certificates are rejected.", b.Domain)
	} else {
		l.add("Imported the bundle of %s. Its identities are verified by these roots (%d):", b.Domain, len(b.Roots))
	}
	for _, r := range rootsOf(b.Roots) {
		l.add("+ %s", r.line())
	}
	for _, id := range jwtKeysOf(b) {
		l.add("+ JWT key %s", id)
	}
	if b.Pin != "" {
		l.add("+ bundle key %s", b.Pin)
	}
	for _, r := range gone {
		l.add("Removed root %s.", r.line())
	}
	for _, id := range jwtKeysOf(before, b) {
		l.add("Removed JWT key %s.", id)
	}
	if before.Pin != "" && before.Pin != b.Pin {
		l.add("Removed bundle key %s.", before.Pin)
	}
	for _, why := range b.Ignored {
		l.add("Ignored: %s.", why)
	}
	return cli.Printf(out, format, result, "%s", &l)
}
