package migrate

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// domain is the part of a trust domain's state that bounds the expiry of its certificates.
type domain struct {
	Authorities []struct {
		Kind        string
		Certificate string
		Created     time.Time
	}
}

// boundLifetimes stores in each replica's entry when the certificates that it has signed so far have expired. Below
// format 9, the entries do not have the replicas' longest lifetimes, so the certificates of a lost log would otherwise
// be taken for expired too early. That also applies to a live replica, which may never start again.
func boundLifetimes(doc object) error {
	var domains map[string]domain
	var logs []object
	if err := cmp.Or(doc.get("domains", &domains), doc.get("logs", &logs)); err != nil {
		return err
	}
	for _, l := range logs {
		stopped := time.Now() // stays for a replica that is not declared dead
		err := l.get("declaredDead", &stopped)
		if err != nil {
			return err
		}
		if until := lastExpiry(domains, stopped.Truncate(time.Second)); l != nil && !until.IsZero() {
			if l["until"], err = json.Marshal(until.UTC()); err != nil {
				return err
			}
		}
	}
	var err error
	doc["logs"], err = json.Marshal(logs)
	return err
}

// lastExpiry returns when all certificates that were signed up to a time have expired: none outlives its issuer, or the
// limit of all profiles. It is zero if there was no issuer.
func lastExpiry(domains map[string]domain, stopped time.Time) (until time.Time) {
	for _, d := range domains {
		for _, a := range d.Authorities {
			if a.Kind != "issuer" || a.Created.After(stopped) {
				continue
			}
			limit := stopped.Add(ca.LeafTTLLimit)
			if certs, err := trust.ParseCertificates([]byte(a.Certificate)); err == nil {
				limit = clock.Earlier(limit, certs[0].NotAfter)
			}
			until = clock.Later(until, limit)
		}
	}
	return until
}
