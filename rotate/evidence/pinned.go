package evidence

import (
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// pinned finds the clients that depend on the trust domain that a migration leaves, because they ask for identities
// by name. ztunnel does, and it keeps renewing an old name after it has moved. So a client has moved once it holds the
// same path in the new domain, from any replica, whatever else it asks for.
type pinned struct {
	target *target         // the goal
	old    map[uint64]pin  // the clients that ask for the old domain, by Client.nameKey
	moved  map[uint64]bool // the clients that hold an identity in another domain, by the same key
}

// pin is a client that asks for the old trust domain by name. It counts as lagging until the Unix time until.
type pin struct {
	client *Client
	until  uint32
	why    string
}

// newPinned begins a scan with the clients that are being refused the old trust domain.
func newPinned(a *target, refused []*Client) *pinned {
	p := &pinned{a, map[uint64]pin{}, map[uint64]bool{}}
	for _, c := range refused {
		if c.pins(a.from) && a.gated {
			p.old[c.nameKey()] = pin{c, a.heldUntil(),
				"it is refused, because it asks for the old trust domain by name; " +
					"switch it to the new one, or roll back"}
		}
	}
	return p
}

// add records a client that asks for its identity by name, and ignores other entries. until is when its last
// certificate expires.
func (p *pinned) add(e *entry, until uint32) {
	if p.target.from == "" || e.client.renewer == nil || !e.client.renewer.Exact || len(e.issued) == 0 || e.skipped {
		return
	}
	switch key := e.client.renewer.nameKey(); {
	case !e.client.renewer.pins(p.target.from):
		p.moved[key] = true
	case p.target.pinnedOnly && until > p.old[key].until:
		p.old[key] = pin{
			e.client.renewer, until, "it asks for the old trust domain by name, and would be refused; switch it to the new one",
		}
	}
}

// report lists the clients that have not moved, and settles the moved ones that other replicas wait for. It marks both
// kinds in judged, so that they are not also inherited from the previous process.
func (p *pinned) report(
	out *statusrecord.Evidence, peerLagging map[uint64]time.Time, judged map[uint64]bool,
) (sample []statusrecord.Laggard) {
	for key := range p.moved {
		if _, ok := peerLagging[key]; ok {
			out.Settled = append(out.Settled, key)
		}
		judged[key] = true
	}
	for key, x := range p.old {
		if p.moved[key] {
			continue
		}
		judged[key] = true
		out.Behind = append(out.Behind, statusrecord.Behind{Consumer: key, Until: time.Unix(int64(x.until), 0).UTC()})
		sample = append(sample, statusrecord.Laggard{
			Consumer: key, Name: shorten(x.client.name(), statusrecord.MaxName), Why: statusrecord.NeedsAction + x.why,
			Reason: wait.NeedsAction,
		})
	}
	return sample
}
