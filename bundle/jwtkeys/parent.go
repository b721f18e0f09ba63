package jwtkeys

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
)

// This file has the parent's side of a fleet: it records the keys that clusters report, and sends them the union.

const (
	// maxClusterKeys limits the published keys of one cluster, which needs at most four to rotate on schedule.
	maxClusterKeys = 8
	// maxClusterTaints limits the tainted keys that the parent remembers of one cluster.
	maxClusterTaints = 16
	// unreportedTime is how long a key stays after a report lacked it. A copy of a cluster, as in a restore drill, thus
	// cannot remove the keys of the original, which reports at least every 30 s.
	unreportedTime = 90 * time.Second
)

// Record stores the keys of a cluster's report, and reports whether that changed anything. x.Report must already be
// that report.
func Record(
	s *document.DomainState, x *document.DownstreamServer, reported []document.ReportedJWTKey, now time.Time,
) (changed bool) {
	j := &x.JWT
	was := *j
	was.Keys = slices.Clone(j.Keys)
	for i := range j.Keys {
		compare(&j.Keys[i], reported, now)
	}
	j.Keys = slices.DeleteFunc(j.Keys, func(k document.ClusterJWTKey) bool {
		return !k.Tainted && !k.Until.IsZero() && now.After(k.Until)
	})
	if s.Hierarchy().TakesJWTKeys(x) {
		rememberTaints(s, j, reported)
	}
	for len(j.Keys)-len(j.Published()) > maxClusterTaints {
		oldest := slices.IndexFunc(j.Keys, func(k document.ClusterJWTKey) bool { return k.Tainted })
		j.Keys = slices.Delete(j.Keys, oldest, oldest+1)
	}
	// No key is admitted from a cluster that has yet to hear of a compromise, because it is about to taint its keys. A
	// cluster with a lagging replica is exempt, because that replica keeps it from confirming what it has heard.
	informed := x.Applied() >= s.TaintedAt || len(x.Report.Lagging) > 0
	j.Refused = ""
	if informed && s.Hierarchy().TakesJWTKeys(x) && x.Counts(now) {
		for _, r := range reported {
			if err := admit(s, j, r, now); err != nil {
				j.Refused = cmp.Or(j.Refused, fmt.Sprintf("%.40q: %v", r.ID, err))
			}
		}
	}
	return was.Refused != j.Refused || !slices.EqualFunc(was.Keys, j.Keys, func(a, b document.ClusterJWTKey) bool {
		return a.ID == b.ID && a.Tainted == b.Tainted && a.Until.Equal(b.Until) && bytes.Equal(a.JWK, b.JWK)
	})
}

// compare updates a recorded key with its cluster's report, in which a tainted key has no public key. A key that the
// report lacks is removed after unreportedTime.
func compare(k *document.ClusterJWTKey, reported []document.ReportedJWTKey, now time.Time) {
	i := slices.IndexFunc(reported, func(r document.ReportedJWTKey) bool { return r.ID == k.ID })
	switch until := now.Add(unreportedTime).UTC(); {
	case i >= 0 && len(reported[i].Public) == 0, i < 0 && k.Tainted: // the cluster knows of the taint
		*k = document.ClusterJWTKey{ID: k.ID, Tainted: true}
	case i >= 0 && k.JWK == nil: // a restore has brought a tainted key back
		k.JWK, _ = encodeReported(reported[i]) // the JWK marks a taint that the cluster must be told of
	case i >= 0: // still reported
		k.Until = time.Time{}
	case k.Until.IsZero() || clock.Future(k.Until, until):
		k.Until = until
	}
}

// rememberTaints records the newest taints of keys that the parent does not have, such as those of a time when the
// cluster was forgotten. A backup of the cluster may still have the keys.
func rememberTaints(s *document.DomainState, j *document.ClusterJWT, reported []document.ReportedJWTKey) {
	tainted := slices.DeleteFunc(slices.Clone(reported), func(r document.ReportedJWTKey) bool {
		return len(r.Public) > 0 || !KeyID.MatchString(r.ID)
	})
	for _, r := range slices.Backward(tainted[:min(len(tainted), maxClusterTaints/2)]) {
		if j.Key(r.ID) == nil && s.JWTKeys.Get(r.ID) == nil && ownerOf(s, r.ID) == nil {
			j.Keys = append(j.Keys, document.ClusterJWTKey{ID: r.ID, Tainted: true})
		}
	}
}

// KeyID matches the IDs that document.JWTKeyID derives. SPIRE's are random, in letters of both cases.
var KeyID = regexp.MustCompile(`^[0-9a-f]{32}$`)

// admit adds a reported key, unless the record has it.
func admit(s *document.DomainState, j *document.ClusterJWT, r document.ReportedJWTKey, now time.Time) error {
	switch {
	case len(r.Public) == 0 || j.Key(r.ID) != nil:
		return nil
	case len(j.Published()) >= maxClusterKeys:
		return fmt.Errorf("the cluster has %d keys, which is the limit", maxClusterKeys)
	}
	jwk, err := encodeReported(r)
	if err != nil {
		return err
	}
	if s.JWTKeys.Get(r.ID) != nil {
		return errors.New("the parent uses this key ID")
	} else if x := ownerOf(s, r.ID); x != nil {
		return fmt.Errorf("cluster %s uses this key ID", s.Downstream.Name(x))
	}
	j.Keys = append(j.Keys, document.ClusterJWTKey{ID: r.ID, JWK: jwk, Added: now.UTC().Truncate(time.Second)})
	return nil
}

// encodeReported checks a key. Its ID must be its digest, so that no cluster can take the ID of another's key, or of a
// followed SPIRE's.
func encodeReported(r document.ReportedJWTKey) (json.RawMessage, error) {
	jwk, err := publicJWK(&document.JWTKey{ID: r.ID, Public: r.Public})
	if err != nil || jwk.Algorithm == "" {
		return nil, errors.New("it is not a P-256 or P-384 key, or an RSA key of 2048 to 4096 bits")
	} else if r.ID != document.JWTKeyID(r.Public) {
		return nil, errors.New("the ID is not that of the key")
	}
	return jwk.MarshalJSON()
}

// ownerOf returns the cluster that has reported a key, or nil.
func ownerOf(s *document.DomainState, id string) *document.DownstreamServer {
	for i := range s.Downstream {
		if s.Downstream[i].JWT.Key(id) != nil {
			return &s.Downstream[i]
		}
	}
	return nil
}

// Distribute adds the fleet's keys to the state for the clusters. replicas is the revision that all of the parent's
// replicas have acknowledged.
func (c *Controller) Distribute(p *document.Parent, s *document.DomainState, replicas uint64, now time.Time) error {
	if !s.Hierarchy().DistributesJWTKeys() {
		return nil
	}
	p.JWTLead = cacheTime(c.settings, c.env.Readers)
	if c.settings != nil {
		p.JWTIssuer = c.settings.issuer
	}
	own, err := ownKeys(s)
	if err != nil {
		return err
	}
	p.JWTKeys = own
	// A taint is pending until every cluster with valid certificates has it. A new key waits only for the clusters that
	// are not silent.
	appliedByAll := uint64(math.MaxUint64)
	appliedByAwaited := uint64(math.MaxUint64)
	for i := range s.Downstream {
		x := &s.Downstream[i]
		if x.Counts(now) {
			appliedByAll = min(appliedByAll, x.Applied())
		}
		if awaited(x, now) {
			appliedByAwaited = min(appliedByAwaited, x.Applied())
		}
	}
	for i := range s.Downstream {
		x := &s.Downstream[i]
		for _, k := range x.JWT.Keys {
			shared := document.SharedJWTKey{ID: k.ID, Cluster: x.Cluster}
			var listed bool
			if k.Tainted {
				shared.Pending = x.JWT.Changed > min(appliedByAll, replicas)
				listed = shared.Pending || k.JWK != nil
			} else {
				shared.JWK = k.JWK
				shared.Added = k.Added
				shared.Pending = x.JWT.Changed > min(appliedByAwaited, replicas)
				listed = s.Hierarchy().TakesJWTKeys(x)
			}
			if listed {
				p.JWTKeys = append(p.JWTKeys, shared)
			}
		}
	}
	return nil
}

// awaited reports whether a new key waits for a cluster. A lost one must not stop the rotations of all others.
func awaited(x *document.DownstreamServer, now time.Time) bool { return x.NeedsCRLs(false, now) }

// clustersBehind names the clusters that matter and have not confirmed a version.
func clustersBehind(
	s *document.DomainState, version uint64, now time.Time, matters func(*document.DownstreamServer, time.Time) bool,
) (names []string) {
	for i := range s.Downstream {
		if x := &s.Downstream[i]; matters(x, now) && x.Applied() < version {
			names = append(names, "cluster "+s.Downstream.Name(x))
		}
	}
	return names
}

// lapsed returns a cluster that has published keys, although its last issuer has expired, or nil. It may be gone
// without anyone having forgotten it.
func lapsed(s *document.DomainState, now time.Time) *document.DownstreamServer {
	for i := range s.Downstream {
		if x := &s.Downstream[i]; !x.Counts(now) && len(x.JWT.Published()) > 0 {
			return x
		}
	}
	return nil
}
