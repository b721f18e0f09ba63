package certmanager

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

// index joins Certificates with their requests. It has no lock of its own.
type index struct {
	certificates map[string]map[string]*certificateRecord // by namespace and name
	requests     map[string]*Request                      // by NAMESPACE/NAME
	byRevision   map[revision]map[string]*Request         // the same requests, by name, if they have an owner
	// deleted has the answered requests that are gone, by revision, as long as a Secret has their certificate or may
	// still get it.
	deleted map[owner]map[int]*Request
}

// revision identifies one issuance of a Certificate.
type revision struct {
	owner  owner
	number int
}

func newIndex() *index {
	return &index{
		certificates: map[string]map[string]*certificateRecord{}, requests: map[string]*Request{},
		byRevision: map[revision]map[string]*Request{}, deleted: map[owner]map[int]*Request{},
	}
}

func (r *Request) key() string { return r.Namespace + "/" + r.Name }

func (x *index) putCertificate(c *certificateRecord) {
	switch old := x.certificates[c.Namespace][c.Name]; {
	case old == nil:
	case old.UID != c.UID:
		delete(x.deleted, old.owner())
	case old.Revision == c.Revision:
		c.revised = old.revised
	default:
		c.revised = time.Now()
		maps.DeleteFunc(x.deleted[c.owner()], func(number int, _ *Request) bool { return !c.mayHold(number) })
	}
	x.certificates[c.Namespace] = collect.Put(x.certificates[c.Namespace], c.Name, c)
}

// mayHold reports whether the Secret has a revision, or may have it by the time that the watch catches up.
func (r *certificateRecord) mayHold(number int) bool {
	return number >= r.Revision && number <= r.Revision+2
}

func (x *index) dropCertificate(c *certificateRecord) {
	collect.DeleteFrom(x.certificates, c.Namespace, c.Name)
	delete(x.deleted, c.owner())
}

func (x *index) replaceCertificates(all []*certificateRecord) {
	listed := collect.Set(all, (*certificateRecord).owner)
	for _, byName := range x.certificates {
		for _, c := range byName {
			if !listed[c.owner()] {
				x.dropCertificate(c)
			}
		}
	}
	for _, c := range all {
		x.putCertificate(c)
	}
}

func (x *index) putRequest(r *Request) {
	if old := x.requests[r.key()]; old != nil {
		x.dropRequest(old)
	}
	x.requests[r.key()] = r
	if r.Certificate != "" {
		at := revision{r.owner, r.revision}
		x.byRevision[at] = collect.Put(x.byRevision[at], r.Name, r)
	}
}

func (x *index) dropRequest(gone *Request) {
	r := x.requests[gone.key()]
	if r == nil {
		return
	}
	delete(x.requests, r.key())
	collect.DeleteFrom(x.byRevision, revision{r.owner, r.revision}, r.Name)
	if c := x.ownerOf(r); c != nil && r.answered && c.mayHold(r.revision) {
		x.deleted[r.owner] = collect.Put(x.deleted[r.owner], r.revision, r)
	}
}

func (x *index) replaceRequests(all []*Request) {
	listed := collect.Set(all, (*Request).key)
	for key, r := range x.requests {
		if !listed[key] {
			x.dropRequest(r)
		}
	}
	for _, r := range all {
		x.putRequest(r)
	}
}

// ownerOf returns the Certificate that controls a request, or nil.
func (x *index) ownerOf(r *Request) *certificateRecord {
	if c := x.certificates[r.Namespace][r.Certificate]; c != nil && c.owner() == r.owner {
		return c
	}
	return nil
}

// first returns the existing request that counts for a revision, or nil. Only a tenant creates several. An answered one
// then comes first, and otherwise the oldest.
func (x *index) first(at revision) (first *Request) {
	for _, r := range x.byRevision[at] {
		if first == nil || (r.answered && !first.answered) || (r.answered == first.answered &&
			cmp.Or(r.created.Compare(first.created), cmp.Compare(r.Name, first.Name)) < 0) {
			first = r
		}
	}
	return first
}

// describe returns a Certificate for a snapshot, or nil if it does not concern Chancery.
func (x *index) describe(c *certificateRecord, now time.Time) *Certificate {
	current := x.first(revision{c.owner(), c.Revision})
	if current == nil || !current.answered {
		current = x.deleted[c.owner()][c.Revision]
	}
	return c.describe(current, x.first(revision{c.owner(), c.Revision + 1}), now)
}

// list returns the Certificates of a namespace that concern Chancery, by name.
func (x *index) list(namespace string, now time.Time) (all []*Certificate) {
	for _, record := range x.certificates[namespace] {
		if c := x.describe(record, now); c != nil {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b *Certificate) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// withinQuota reports whether a Certificate is among the first quota of its namespace. Those that have been issued come
// first, and always count as within, so that neither a new Certificate nor a lower quota stops a renewal. The others
// follow by age.
func (x *index) withinQuota(c *Certificate, quota int, now time.Time) bool {
	if c.Content == Issued || len(x.certificates[c.Namespace]) < quota {
		return true
	}
	ahead := 0
	for _, record := range x.certificates[c.Namespace] {
		other := x.describe(record, now)
		if other == nil || other.Leaving || other.Name == c.Name {
			continue
		}
		older := cmp.Or(other.Created.Compare(c.Created), cmp.Compare(other.Name, c.Name)) < 0
		if older || other.Content == Issued || other.Next != nil {
			ahead++
		}
	}
	return ahead < quota
}
