package hub

import (
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
)

// Limits on the reports of all streams together.
const (
	maxReported    = 200_000  // SVIDs reported by all agents
	maxReportBytes = 48 << 20 // their size, which fits in an admin API response
	// maxKeyReportBytes is the share of one quota key, so that it cannot crowd out the others.
	maxKeyReportBytes = maxReportBytes / 8
	maxAllFormer      = 4 << 20 // bytes of the names of former trust domains
)

// reportQuota limits how much of the agents' reports the streams keep. The hub's lock guards it.
type reportQuota struct {
	svids  int         // how many reported SVIDs are kept
	bytes  quota.Keyed // the size of those SVIDs
	former int         // bytes of the names of former trust domains
}

func newReportQuota() reportQuota {
	return reportQuota{bytes: quota.NewKeyed(maxReportBytes, maxKeyReportBytes)}
}

// keepServed replaces a stream's reported SVIDs with as many of served as the limits allow, and counts the rest as
// omitted. list is the encoding of all of served, made outside the lock.
func (q *reportQuota) keepServed(s *stream, served []*chanceryv1.ServedSvid, list servedList) {
	q.svids -= s.served.n
	q.bytes.Add(s.quotaKey, -s.bytes)
	room := q.bytes.Available(s.quotaKey)
	n := 0
	for s.bytes = 0; n < len(served) && q.svids+n < maxReported && s.bytes+sizeOf(served[n]) <= room; n++ {
		s.bytes += sizeOf(served[n])
	}
	s.served = list
	s.omitted = uint64(len(served) - n)
	if n < len(served) {
		s.served = newServedList(served[:n])
	}
	q.svids += n
	q.bytes.Add(s.quotaKey, s.bytes)
}

// sizeOf estimates the memory of a reported SVID.
func sizeOf(x *chanceryv1.ServedSvid) int {
	return 120 + len(x.GetSpiffeId()) + len(x.GetSerial()) + len(x.GetCertificateHash()) +
		len(x.GetIssuer()) + len(x.GetPodHash())
}

// keepFormer replaces the former names that a stream has reported. It drops those that would take all streams together
// beyond maxAllFormer.
func (q *reportQuota) keepFormer(s *stream, names []string) {
	if slices.Equal(s.former, names) {
		return
	}
	q.former -= collect.Sum(s.former, func(name string) int { return len(name) })
	for i, name := range names {
		if q.former+len(name) > maxAllFormer {
			names = names[:i]
			break
		}
		q.former += len(name)
	}
	s.former = slices.Clone(names)
}

// release drops what a closed stream has reported.
func (q *reportQuota) release(s *stream) {
	q.keepServed(s, nil, servedList{})
	q.keepFormer(s, nil)
}
