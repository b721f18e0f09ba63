package limits

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// This file reports how much of each fixed limit a process uses.
//
// A component declares a limit where it registers its metrics. The limit then has the metrics chancery_capacity_used
// and chancery_capacity_limit, the alert on them, and a finding in `status` and `doctor` from WarnAt on. Each name
// needs a row in docs/reference/limits.md, which test/reference generates.

// WarnAt is the share of a limit from which it is reported.
const WarnAt = 0.7

// Usage is the state of one limit.
type Usage struct {
	Name  string `json:"name"`
	Used  int64  `json:"used"`
	Limit int64  `json:"limit"`
}

// Near reports whether at least WarnAt of the limit is used.
func (u Usage) Near() bool { return u.Limit > 0 && float64(u.Used)/float64(u.Limit) >= WarnAt }

// DeclareCapacity adds a limit to a process's registry, which must not be a wrapped one. A nil registry is ignored.
//
// The name is in snake case, and ends in "_bytes" if it counts bytes. read is called for each scrape and status
// request, so it must not block. It returns a limit of 0 while none applies. For a limit per namespace or caller, it
// returns the usage of the fullest one. If a name is declared several times, only the fullest is reported.
func DeclareCapacity(reg prometheus.Registerer, name string, read func() (used, limit int64)) {
	if reg == nil {
		return
	}
	s := capacitySetOf(reg)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limits = append(s.limits, declared{name, read})
}

// ReadCapacity returns the limits of a registry that apply now, sorted by name.
func ReadCapacity(reg prometheus.Registerer) []Usage {
	if reg == nil {
		return nil
	}
	return capacitySetOf(reg).read()
}

var (
	usedDesc = prometheus.NewDesc("chancery_capacity_used",
		"How much of a fixed limit is in use, by the name in docs/reference/limits.md.", []string{"name"}, nil)
	limitDesc = prometheus.NewDesc("chancery_capacity_limit",
		"A fixed limit, in the unit of chancery_capacity_used.", []string{"name"}, nil)
)

type declared struct {
	name string
	read func() (used, limit int64)
}

// capacitySet is the one collector of a registry's limits.
type capacitySet struct {
	mu     sync.Mutex
	limits []declared
}

// capacitySetOf returns a registry's capacitySet, which it registers on first use.
func capacitySetOf(reg prometheus.Registerer) *capacitySet {
	s := new(capacitySet)
	err := reg.Register(s)
	if exists := (prometheus.AlreadyRegisteredError{}); errors.As(err, &exists) {
		return exists.ExistingCollector.(*capacitySet)
	} else if err != nil {
		panic(err) // as MustRegister does
	}
	return s
}

// read returns the usage of each limit that applies, sorted by name. Of limits with the same name, it keeps the
// fullest.
func (s *capacitySet) read() (all []Usage) {
	s.mu.Lock()
	limits := s.limits
	s.mu.Unlock()
	for _, l := range limits {
		if used, limit := l.read(); limit > 0 {
			all = append(all, Usage{l.name, used, limit})
		}
	}
	share := func(u Usage) float64 { return float64(u.Used) / float64(u.Limit) }
	slices.SortFunc(all, func(a, b Usage) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(share(b), share(a)))
	})
	return slices.CompactFunc(all, func(a, b Usage) bool { return a.Name == b.Name })
}

// Describe implements prometheus.Collector.
func (s *capacitySet) Describe(ch chan<- *prometheus.Desc) {
	ch <- usedDesc
	ch <- limitDesc
}

// Collect implements prometheus.Collector.
func (s *capacitySet) Collect(ch chan<- prometheus.Metric) {
	for _, u := range s.read() {
		ch <- prometheus.MustNewConstMetric(usedDesc, prometheus.GaugeValue, float64(u.Used), u.Name)
		ch <- prometheus.MustNewConstMetric(limitDesc, prometheus.GaugeValue, float64(u.Limit), u.Name)
	}
}
