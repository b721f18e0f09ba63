package console

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/collect"
)

// This file looks up a serial or an identity in the issuance logs, as `revoke --dry-run` and `log search` do.

const (
	// lookupTimeout replaces pageTimeout for a lookup, which reads whole logs.
	lookupTimeout = time.Minute
	// minSerial is the number of hex digits from which a search is a serial, and not a word such as "db".
	minSerial = 16
	// minSerialPart is the number of hex digits from which a search may be a part of a serial.
	minSerialPart = 8
)

// subject is what a search names. At most one field is set.
type subject struct {
	Serial string
	ID     string // a SPIFFE ID or its path
}

// subjectOf returns the serial or identity that a search names, or the zero subject for a search of ordinary words.
func subjectOf(search string) subject {
	search = strings.TrimSpace(search)
	if client.IsID(search) && client.CheckID(search) == nil {
		return subject{ID: search}
	}
	if serial, err := client.CleanSerial(search); err == nil && len(serial) >= minSerial {
		return subject{Serial: serial}
	}
	return subject{}
}

// serialPart returns a search in lower case if it may be a part of a serial, such as the end that a table shows.
func serialPart(search string) string {
	part := strings.ToLower(strings.ReplaceAll(strings.TrimLeft(strings.TrimSpace(search), "…."), ":", ""))
	if len(part) < minSerialPart || strings.Trim(part, "0123456789abcdef") != "" {
		return ""
	}
	return part
}

// mayLookUp reports whether a search may lead to a lookup.
func mayLookUp(search string) bool { return subjectOf(search) != subject{} || serialPart(search) != "" }

// completeSerial returns the serial of the only certificate in use that has this part, or "".
func completeSerial(ctx context.Context, visit *Visit, part string) string {
	rows, _, err := fetchIdentities(ctx, visit, &adminv1.IdentityQuery{Search: part, Limit: PageSize})
	if err != nil {
		return "" // the page then asks for the whole serial
	}
	serials := collect.Map(rows, func(x *adminv1.IdentityInUse) string { return hex.EncodeToString(x.GetSerial()) })
	serials = collect.Distinct(collect.Filter(serials, func(s string) bool { return strings.Contains(s, part) }))
	if len(serials) != 1 {
		return ""
	}
	return serials[0]
}

// lookup is what the logs say about a subject.
type lookup struct {
	subject
	// Path is the path of the subject's SPIFFE ID. It is empty for a serial, and for an ID in a federated trust domain.
	Path         string
	Certificates []*logged // the latest first
	// Complete is set if every log was searched.
	Complete bool
}

// logged is a certificate in an issuance log.
type logged struct {
	*audit.Record   // the record that was logged before the certificate was signed
	Failed, Expired bool
	RevokedBy       []*chanceryv1.Revocation
}

// lookUp returns the certificates that a revocation of the subject would affect, and the subject's expired ones.
func lookUp(ctx context.Context, visit *Visit, s subject, revocations []*chanceryv1.Revocation) (*lookup, error) {
	lineage, err := client.FetchLineage(ctx, visit.leader())
	if err != nil {
		return nil, visit.explain(err)
	}
	l := &lookup{subject: s}
	var ids []string
	if s.ID != "" && lineage.Owns(s.ID) {
		l.Path = document.IdentityPath(s.ID)
		ids = lineage.NamesOf(l.Path)
	} else if s.ID != "" {
		ids = []string{s.ID}
	}
	predicates := revocation.NewPredicates(lineage, collect.Map(revocations, client.RevocationOf))
	found, err := Ask(ctx, visit, func(c *client.Conn) ([]*logged, error) { return l.search(ctx, c, ids) })
	l.Certificates = slices.Concat(found...)
	l.Complete = len(found) == len(visit.Replicas) && len(visit.Unasked) == 0
	if err != nil {
		visit.AddGap("The issuance log could not be searched: " + err.Error())
	}
	for _, r := range visit.State().Store.Replicas {
		if r.DeclaredDead != nil {
			l.Complete = false
			visit.AddGap("The issuance log of replica " + r.Name + " was not searched, because it is declared dead.")
		}
	}
	// Revoking a serial also revokes the certificates that were renewed from it. To tell whether this serial is one of
	// those, the history must include its ancestors, and be in the order of issuance.
	history := l.Certificates
	if s.Serial != "" && len(predicates.Serials) > 0 {
		history = slices.Concat(fetchAncestors(ctx, visit, l.Certificates, lineage), history)
	}
	slices.SortStableFunc(history, func(a, b *logged) int { return a.Time.Compare(b.Time) })
	intents := collect.Map(history, func(c *logged) *audit.Record { return c.Record })
	for i, covering := range predicates.Covering(intents) {
		c := history[i]
		c.Expired = !visit.Now().Before(timeOf(c.NotAfter))
		c.RevokedBy = collect.Map(covering, func(i int) *chanceryv1.Revocation { return revocations[i] })
	}
	slices.SortStableFunc(l.Certificates, func(a, b *logged) int { return b.Time.Compare(a.Time) })
	return l, nil
}

// search looks for the subject in one replica's log. If the subject is an identity, ids are its SPIFFE IDs in all of
// the CA's trust domains.
func (l *lookup) search(ctx context.Context, c *client.Conn, ids []string) ([]*logged, error) {
	// The dry run comes first, because it also makes the latest entries searchable.
	plan, err := adminv1.NewOperatorClient(c).PlanRevocation(ctx, &chanceryv1.RevokeRequest{DryRun: true,
		Predicate: &chanceryv1.Predicate{Serial: l.Serial, SpiffeId: cmp.Or(ids...)}})
	if irrevocable := grpcstatus.Code(err) == codes.FailedPrecondition; err != nil && !irrevocable {
		return nil, err
	}
	all, err := searchIdentity(ctx, c, ids)
	if err != nil {
		return nil, err
	}
	var serials []string
	if l.Serial != "" {
		serials = append(serials, l.Serial)
	}
	for _, x := range plan.GetCertificates() { // renewals of the serial, or registrations of the account's pods
		if x.GetSerial() != l.Serial && !slices.Contains(ids, x.GetSpiffeId()) {
			serials = append(serials, x.GetSerial())
		}
	}
	if serials == nil {
		return all, nil
	}
	more, err := searchLog(ctx, c, &adminv1.SearchLogRequest{Serials: serials})
	return append(all, more...), err
}

// fetchAncestors returns all certificates of an identity if one of the given certificates is a renewal. The intent of a
// renewal may not name all the certificates that it descends from.
func fetchAncestors(ctx context.Context, visit *Visit, of []*logged, lineage client.Lineage) []*logged {
	i := slices.IndexFunc(of, func(c *logged) bool { return len(ca.AncestorsOf(c.Record)) > 0 })
	if i < 0 {
		return nil
	}
	ids := lineage.NamesOf(document.IdentityPath(of[i].SPIFFEID))
	found, err := Ask(ctx, visit, func(c *client.Conn) ([]*logged, error) { return searchIdentity(ctx, c, ids) })
	if err != nil {
		visit.AddGap("It is not known whether the certificate was renewed from a revoked one: " + err.Error())
	}
	return slices.Concat(found...)
}

func searchIdentity(ctx context.Context, c *client.Conn, ids []string) (all []*logged, _ error) {
	for _, id := range ids {
		found, err := searchLog(ctx, c, &adminv1.SearchLogRequest{SpiffeId: id})
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	return all, nil
}

// searchLog returns the certificates that match a query in one replica's log, and marks those whose signing failed.
func searchLog(ctx context.Context, c *client.Conn, q *adminv1.SearchLogRequest) (all []*logged, _ error) {
	bySerial := map[string]*logged{}
	err := client.SearchLog(ctx, c, q, func(found verify.Found) error {
		switch e := &found.Entry.Record; {
		case e.Event == audit.Intent:
			bySerial[e.Serial] = &logged{Record: e}
			all = append(all, bySerial[e.Serial])
		case e.Event == audit.Failed && bySerial[e.Serial] != nil:
			bySerial[e.Serial].Failed = true
		}
		return nil
	})
	return all, err
}

// revocations returns a map that is true for the revocations that cover the subject's serial, or an unexpired
// certificate of the subject's identity.
func (l *lookup) revocations() map[*chanceryv1.Revocation]bool {
	all := map[*chanceryv1.Revocation]bool{}
	for _, c := range l.Certificates {
		for _, r := range c.RevokedBy {
			all[r] = all[r] || c.Serial == l.Serial || (l.ID != "" && !c.Expired)
		}
	}
	return all
}
