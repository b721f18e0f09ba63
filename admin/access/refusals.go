package access

import (
	"fmt"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
)

// Anyone who reaches the listener can cause refusals, so each reason gets refusalsPerWindow records in a window, and
// one more that counts the rest. A flood with one reason does not hide the others.
const (
	refusalsPerWindow = 60
	refusalWindow     = 10 * time.Minute
)

// refusalLog writes refused calls to the audit log.
type refusalLog struct {
	log    *audit.Log
	total  *prometheus.CounterVec
	budget *limits.Rate[string] // by reason
}

func newRefusalLog(log *audit.Log, metrics prometheus.Registerer) *refusalLog {
	total := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_ca_admin_refusals_total", Help: "Refused calls of the admin API.",
	}, []string{"reason"})
	total.WithLabelValues(ReasonNoRole)
	metrics.MustRegister(total)
	report := func(reason string, omitted int) {
		_ = log.AppendAsync(audit.Record{Event: audit.Denied, Reason: reason,
			Detail: fmt.Sprintf("%d more refused admin calls in the last %s", omitted, refusalWindow)})
	}
	return &refusalLog{log, total, limits.NewWindowRate(refusalWindow, refusalsPerWindow, report)}
}

// record counts a refusal, and audits it if its reason is within the budget. It does not wait for the disk, since a
// refused call changes nothing. The audit log reports its own write errors.
func (l *refusalLog) record(r *Refusal, method string, from net.Addr) {
	l.total.WithLabelValues(r.Reason).Inc()
	if _, ok := l.budget.Allow(r.Reason); !ok {
		return
	}
	record := audit.Record{
		Event: audit.Denied, Reason: r.Reason, Actor: text.Shorten(r.Actor, 500),
		Detail: text.Shorten(method+": "+r.Message, 500),
	}
	if from != nil && from.Network() != "unix" {
		record.Requester.Remote = from.String()
	}
	_ = l.log.AppendAsync(record)
}
