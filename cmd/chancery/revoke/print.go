package revoke

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
)

// predicateJSON is a predicate in -o json.
type predicateJSON struct {
	Serial       string     `json:"serial,omitempty"`
	SPIFFEID     string     `json:"spiffeId,omitempty"`
	IssuedBefore *time.Time `json:"issuedBefore,omitempty"`
	Node         string     `json:"node,omitempty"`
}

func predicateOf(p *chanceryv1.Predicate) predicateJSON {
	return predicateJSON{p.GetSerial(), p.GetSpiffeId(), rpc.OptionalTime(p.GetIssuedBefore()), p.GetNode()}
}

func (p predicateJSON) String() string {
	var words []string
	if p.Serial != "" {
		words = append(words, "serial "+p.Serial)
	}
	if p.SPIFFEID != "" {
		words = append(words, p.SPIFFEID)
	}
	if p.Node != "" {
		words = append(words, "node "+p.Node)
	}
	if p.IssuedBefore != nil {
		words = append(words, "issued before "+text.Time(*p.IssuedBefore))
	}
	return process.Printable(strings.Join(words, ", "))
}

// certificateJSON is a certificate in -o json.
type certificateJSON struct {
	Serial   string    `json:"serial"`
	SPIFFEID string    `json:"spiffeId"`
	Node     string    `json:"node,omitempty"`
	NotAfter time.Time `json:"notAfter"`
}

// revokedJSON is `chancery revoke -o json`.
type revokedJSON struct {
	Revocation   string            `json:"revocation,omitempty"` // empty after a dry run
	DryRun       bool              `json:"dryRun"`
	Predicate    predicateJSON     `json:"predicate"`
	Count        uint64            `json:"count"`
	Certificates []certificateJSON `json:"certificates"` // at most 1,000
	client.Delivery
	Warnings []string `json:"warnings,omitempty"`
	// Downstream counts the downstream servers that also apply it.
	Downstream uint32 `json:"downstream,omitempty"`
}

// printRevoked prints the result of a revocation or its dry run. It returns an error with exit code 2 if that is
// incomplete.
func printRevoked(
	out io.Writer, format string, q *chanceryv1.RevokeRequest, r *chanceryv1.RevokeResponse, d client.Delivery,
) error {
	v := revokedJSON{
		Revocation: r.GetRevocation(), DryRun: q.GetDryRun(), Predicate: predicateOf(q.GetPredicate()),
		Count: r.GetCount(), Certificates: []certificateJSON{}, Delivery: d,
		Warnings: r.GetWarnings(), Downstream: r.GetDownstream(),
	}
	for _, c := range r.GetCertificates() {
		v.Certificates = append(v.Certificates,
			certificateJSON{c.GetSerial(), c.GetSpiffeId(), c.GetNode(), c.GetNotAfter().AsTime()})
	}
	if format == "json" {
		return cmp.Or(process.WriteJSON(out, v), incomplete(d))
	}
	if v.DryRun {
		fmt.Fprintf(out, "DRY RUN: nothing was changed. Revoking %s would affect ", v.Predicate)
	} else if matchesNothing(r) && v.Predicate.Serial == "" { // the CRLs list a serial in any case
		fmt.Fprintf(out, "Recorded, but nothing matches: %s (revocation %s). This affects ", v.Predicate, v.Revocation)
	} else {
		fmt.Fprintf(out, "Revoked: %s (revocation %s). This affects ", v.Predicate, v.Revocation)
	}
	affected := certificates(v.Count)
	if v.DryRun && len(v.MissingLogs) > 0 {
		affected += " in the logs that were searched, and perhaps others"
	}
	fmt.Fprintf(out, "%s.\n", affected)
	for _, c := range v.Certificates {
		node := ""
		if c.Node != "" {
			node = "  node " + c.Node
		}
		fmt.Fprintf(out, "  %s  %s  until %s\n", c.Serial, process.Printable(c.SPIFFEID+node), text.Time(c.NotAfter))
	}
	if n := v.Count - uint64(len(v.Certificates)); n > 0 {
		fmt.Fprintf(out, "  and %d more\n", n)
	}
	if v.Downstream > 0 {
		fmt.Fprintf(out, "It also applies to %s, whose certificates are not counted here.\n",
			text.Count(int(v.Downstream), "downstream cluster"))
	}
	switch {
	case v.Count == 0 && v.Predicate.Serial != "":
		logs := "on this server"
		if len(d.Replicas) > 1 {
			logs = "of the replicas"
		}
		fmt.Fprintf(out, "No log %s has an unexpired certificate with this serial. A revocation adds the serial to "+
			"every CRL anyway.\n", logs)
	case v.DryRun && v.Count > 0 && v.Predicate.Serial == "" && v.Predicate.SPIFFEID == "":
		fmt.Fprintf(out, "WARNING: workloads that use these certificates fail new connections until they have "+
			"renewed, which takes an\nagent several seconds. To avoid that, replace the certificates first. If "+
			"Chancery has the root key, run\n`chancery rotate start --issuer` and `chancery rotate status -w`,\n"+
			"then revoke with --issued-before %s.\n", text.Time(*cmp.Or(v.Predicate.IssuedBefore, new(time.Now()))))
	case v.Predicate.SPIFFEID != "" && !v.DryRun:
		fmt.Fprintln(out, blocked(v.Predicate, r))
	}
	for _, w := range v.Warnings {
		fmt.Fprintf(out, "WARNING: %s.\n", process.Printable(w))
	}
	printDelivery(out, d)
	fmt.Fprintln(out, limits(q))
	return incomplete(d)
}

// blocked says where a revoked identity is refused.
func blocked(id predicateJSON, r *chanceryv1.RevokeResponse) string {
	if len(r.GetUnconfirmed()) == 0 {
		return fmt.Sprintf("%s gets no new certificate until `chancery restore %[1]s`.", id)
	}
	return fmt.Sprintf(
		"This server refuses %s until `chancery restore %[1]s`, but another replica may still issue to it.", id)
}

// limits says what a revocation does to open connections, and whom it does not affect.
func limits(q *chanceryv1.RevokeRequest) string {
	p := predicateOf(q.GetPredicate())
	r := document.Revocation{
		Predicate: document.Predicate{Serial: p.Serial, SPIFFEID: p.SPIFFEID, Node: p.Node},
		Reason:    distribute.ReasonCode(q.GetReason()),
	}
	var connections string
	switch byTime := p.Serial == "" && p.SPIFFEID == "" && p.Node == ""; {
	case !r.Closes() && byTime:
		connections = "Chancery's proxies close no open connection. To close them, use --reason keyCompromise.\n"
	case !r.Closes():
		connections = "Chancery's proxies close no open connection, because the reason is superseded.\n"
	case byTime:
		connections = "Chancery's proxies close the open connections of these certificates, including those of honest\n" +
			"workloads. They drain HTTP connections, and close the others over 15 s.\n"
	default:
		connections = "Chancery's proxies close the open connections of these certificates at both ends within 30 s.\n"
	}
	connections += "ztunnel closes connections when it loads the CRL, and other consumers keep them open.\n"
	if p.SPIFFEID != "" {
		connections += "Agents refuse the identity's JWT-SVIDs. Other verifiers accept those until they expire.\n"
		return connections + "Consumers that check neither CRLs nor policies accept the certificates until they " +
			"expire, and so do\nfederated peers."
	}
	return connections + "Consumers that do not check CRLs, such as Envoy's SPIFFE validator (SDS name ALL), accept " +
		"the\ncertificates until they expire, and so do federated peers."
}

// matchesNothing reports whether a revocation is known to match no certificate: none was found, and no log or
// downstream CA is left that could have one.
func matchesNothing(r *chanceryv1.RevokeResponse) bool {
	unsearched := r.GetDelayed() != "" || r.GetDownstream() > 0 || len(r.GetMissingLogs()) > 0
	return r.GetCount() == 0 && !unsearched
}

// warnIfNoMatch warns about a revocation that matches no certificate, which is usually a typo.
func warnIfNoMatch(stderr io.Writer, q *chanceryv1.RevokeRequest, r *chanceryv1.RevokeResponse) {
	if !matchesNothing(r) {
		return
	}
	stored := " The revocation was recorded anyway."
	if q.GetDryRun() {
		stored = ""
	}
	fmt.Fprintf(stderr, "Warning: found no unexpired certificate that matches %s; check for a typo.%s\n",
		predicateOf(q.GetPredicate()), stored)
	if node := q.GetPredicate().GetNode(); node != "" && !strings.Contains(node, "/") {
		fmt.Fprintln(stderr, "A machine is named @machines/NAME.")
	}
}

func certificates(n uint64) string {
	if n == 0 {
		return "no unexpired certificates"
	}
	return text.Count(n, "certificate")
}

// printDelivery prints how many agents have the CRLs, and which consumers ignore them.
func printDelivery(out io.Writer, d client.Delivery) {
	servers := "this server"
	if len(d.Replicas) > 0 {
		names := process.Printable(strings.Join(d.Replicas, ", "))
		servers = text.Count(len(d.Replicas), "replica") + " (" + names + ")"
	}
	if !d.Scoped {
		fmt.Fprintf(out, "Agents: %d connected to %s, %s the latest CRLs.\n",
			d.Agents, servers, text.Phrase(d.Acknowledged, "of them has", "of them have"))
	}
	for _, what := range d.Unknown {
		fmt.Fprintf(out, "Unknown: %s.\n", process.Printable(what))
	}
	if len(d.NotEnforcing) > 0 {
		fmt.Fprintln(out, "Not enforced by:")
		for _, w := range d.NotEnforcing {
			fmt.Fprintf(out, "  - %s\n", process.Printable(w))
		}
	}
}

// incomplete returns an error with exit code 2 unless the revocations are in effect.
func incomplete(d client.Delivery) error {
	why := d.Incomplete()
	if len(why) == 0 {
		return nil
	}
	return cli.Exitf(2, "INCOMPLETE: %s", strings.Join(why, ". INCOMPLETE: "))
}

// revocationJSON is one revocation in `revoke list -o json`.
type revocationJSON struct {
	ID        string        `json:"id"`
	Predicate predicateJSON `json:"predicate"`
	Reason    string        `json:"reason,omitempty"`
	Time      time.Time     `json:"time"`
	Actor     string        `json:"actor"`
	Restored  *time.Time    `json:"restored,omitempty"`
	Count     uint64        `json:"count"`
}

func printList(out io.Writer, format string, r *chanceryv1.ListRevocationsResponse, d client.Delivery) error {
	v := struct {
		Revocations []revocationJSON `json:"revocations"`
		client.Delivery
	}{[]revocationJSON{}, d}
	for _, x := range r.GetRevocations() {
		v.Revocations = append(v.Revocations, revocationJSON{x.GetId(), predicateOf(x.GetPredicate()), x.GetReason(),
			x.GetTime().AsTime(), x.GetActor(), rpc.OptionalTime(x.GetRestored()), x.GetCount()})
	}
	if format == "json" {
		return cmp.Or(process.WriteJSON(out, v), incomplete(d))
	}
	if len(v.Revocations) == 0 {
		fmt.Fprintln(out, "Nothing is revoked.")
	}
	for i, x := range v.Revocations {
		words := []string{x.ID, text.Time(x.Time), x.Predicate.String(),
			client.DescribeCount(r.Revocations[i], r.Revocations), "by " + x.Actor}
		if x.Reason != "" {
			words = append(words, "reason "+x.Reason)
		}
		if x.Restored != nil {
			words = append(words, "restored "+text.Time(*x.Restored))
		}
		fmt.Fprintln(out, process.Printable(strings.Join(words, "  ")))
	}
	printDelivery(out, d)
	return incomplete(d)
}
