package client

import (
	"crypto/x509"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
)

// The server's limits on answers, and the bit of SyncRequest.reads that invites queries.
const (
	maxAnswers     = 4
	maxAnswerBytes = 128 << 10
	readsQueries   = 8
)

func (s *SyncConfig) readsQueries() uint32 {
	if s.Report == nil {
		return 0
	}
	return readsQueries
}

// answer adds the answers to a server's queries to the next request. Queries beyond the limit time out.
func (w *syncStream) answer(queries []*chanceryv1.AgentQuery) {
	for _, q := range queries {
		if w.config.Report == nil || len(w.state.Answers) >= maxAnswers {
			return
		}
		a := &chanceryv1.AgentAnswer{Id: q.GetId()}
		if report := w.config.Report(q.GetPodUid()); len(report) <= maxAnswerBytes {
			a.Report = report
		}
		w.state.Answers = append(w.state.Answers, a)
	}
}

// podHashOf returns the hash of the pod that a leaf is bound to, or nil.
func podHashOf(leaf *x509.Certificate) []byte {
	if att, err := ca.AttestationOf(leaf); err == nil && att != nil {
		return att.PodHash
	}
	return nil
}
