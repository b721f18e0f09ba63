package policy

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/policy/workloads"
)

// externalDiff is the part of a diff that concerns external services.
type externalDiff struct {
	Workloads int           `json:"workloads"`
	Changes   []kuma.Change `json:"changes"`
	Omitted   int           `json:"omitted,omitempty"`
}

// diffKuma compares access to external services between the inputs was (OLD) and is (NEW), which the arguments before
// and after have named. It returns nil if neither side has Kuma's objects.
func diffKuma(was, is *Input, all []*workloads.Workload, before, after string) (*externalDiff, error) {
	if len(was.kuma.objects)+len(is.kuma.objects) == 0 {
		return nil, nil
	}
	if before == running || after == running {
		is.remarks.notes = append(is.remarks.notes,
			"external services were not compared, because a server does not export Kuma's "+
				"objects; compare with its files or with "+cluster)
		return nil, nil
	}
	for _, in := range []*Input{was, is} {
		for _, o := range in.kuma.objects {
			if o.Errors == nil {
				continue
			}
			said := fmt.Sprintf("%s: %s: %s", o.Source, kumaRef(o), o.Errors[0])
			if o.Source != sourceCluster {
				return nil, fmt.Errorf("%s", said)
			}
			in.remarks.notes = append(in.remarks.notes,
				said+" (it is compared as a server without an earlier version reads it)")
		}
	}
	is.kuma.objects = kuma.Applied(was.kuma.objects, is.kuma.objects, time.Now())
	if after != cluster && before == cluster { // applying files leaves the cluster's Services in place
		is.kuma.services = append(is.kuma.services, was.kuma.services...)
	} else if after == cluster {
		was.kuma.services = append(was.kuma.services, is.kuma.services...)
	}
	a, b := versionsOf(was, is, all, areFiles(before, after))
	old := was.kuma.compile(was.settings.Mesh.TrustDomains, a)
	now := is.kuma.compile(is.settings.Mesh.TrustDomains, b)
	olds := kumaWorkloads(a)
	news := kumaWorkloads(b)
	for _, m := range []*kuma.Mesh{old, now} {
		is.remarks.notes = append(is.remarks.notes, m.Notes()...)
		more := m.Dataplanes(news)
		olds = append(olds, more...)
		news = append(news, more...)
	}
	if old.UsesZones() || now.UsesZones() {
		is.remarks.notes = append(is.remarks.notes,
			"the zones of workloads are unknown here, so sources with kuma.io/zone match none")
	}
	changes := kuma.Diff(old, now, olds, news)
	n := min(len(changes), maxListed)
	return &externalDiff{len(news), append([]kuma.Change{}, changes[:n]...), len(changes) - n}, nil
}

func (d *externalDiff) changed() int { return len(d.Changes) + d.Omitted }

func (d *externalDiff) print(p Printer) {
	p.First(len(d.Changes), "changes of access", func(i int) {
		c := d.Changes[i]
		p.Line("%s %s access to ExternalService %s: %s (before: %s)", c.Workload, c.Result, c.Service, c.New, c.Old)
	})
	p.Line("external services: %s of access among %s",
		text.Count(d.changed(), "change"), text.Count(d.Workloads, "workload"))
}
