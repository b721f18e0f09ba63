package status

import (
	"errors"

	"github.com/chancery-project/chancery/admin/portforward"
	"github.com/chancery-project/chancery/health"
)

// addInjection takes the result of portforward.ProbeInjection. Most viewers may not create pods, so a probe that cannot
// run does not make the report incomplete.
func (r *Report) addInjection(err error) {
	if errors.Is(err, portforward.ErrInjection) {
		r.Findings = append(r.Findings, health.Found("injection.failing", health.Critical, "the API server", "%v", err))
		health.Sort(r.Findings)
		r.Severity = health.Worst(r.Findings)
	} else if err != nil {
		r.Advice = append(r.Advice, "The injection webhook was not probed, because the dry run of a pod failed: "+
			health.OneLine(err.Error()))
	}
}
