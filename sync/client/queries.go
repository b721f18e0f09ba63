package client

import (
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// queriesResource is the resource type for a server's queries. It answers them when the next request is built, so that
// an answer reflects all of the update that brought the query. Queries beyond the limit time out.
type queriesResource struct {
	ResourceDefaults
	report     func(podUID string) []byte // Handler.Report
	unanswered []*chanceryv1.AgentQuery
}

func (r *queriesResource) Receive(u *chanceryv1.SyncUpdate) {
	queries := u.GetQueries()
	r.unanswered = append(r.unanswered, queries[:min(len(queries), syncwire.MaxQueries-len(r.unanswered))]...)
}

// Subscribe sets the answers. A request that has any is always sent, and they are then cleared.
func (r *queriesResource) Subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	for _, q := range r.unanswered {
		a := &chanceryv1.AgentAnswer{Id: q.GetId()}
		if report := r.report(q.GetPodUid()); len(report) <= syncwire.MaxAnswerBytes {
			a.Report = report
		}
		m.Answers = append(m.Answers, a)
	}
	r.unanswered = nil
	return nil
}

// Sent clears the answers.
func (*queriesResource) Sent(m *chanceryv1.SyncRequest) { m.Answers = nil }
