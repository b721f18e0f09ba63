package evidence

import "github.com/chancery-project/chancery/ca/document/wait"

// OneDomain returns up to limit connected consumers that ask for the validation context spiffe://TRUST_DOMAIN. Each
// would hold a migration until it is corrected.
func (l *Ledger) OneDomain(limit int) (all []Laggard) {
	l.each(func(consumer uint64, e *entry) {
		for i := 0; i < len(e.reports) && !e.standIn; i++ {
			x := &e.reports[i]
			for _, d := range x.details {
				if d.oneDomain && x.stream != nil && len(all) < limit {
					whole := e.locate(Laggard{Consumer: consumer, Name: e.displayName(), Connected: true})
					all = append(all, needingAllRoots(x.rowOf(d, whole)))
				}
			}
		}
	})
	return all
}

// needingAllRoots completes the row of such a consumer. It has no skip, because the consumer would then reject every
// peer.
func needingAllRoots(one Laggard) Laggard {
	one.Why = "asks for the validation context spiffe://TRUST_DOMAIN, which rejects peers of the other trust domain"
	one.course = &wait.Course{
		Workload: one.course.Workload,
		Remedy:   "change that name to `ROOTCA` in its config, add the new IDs to its SAN matchers, and restart it",
	}
	return one
}
