package meshconsole

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/explain"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/trust"
)

// workload is the page that shows who may call one workload.
type workload struct {
	target
	Missing string // why there is no such workload
	Variant string
	Rules   []rule
	Form    requestForm
	Invalid string // why the form cannot be evaluated
	// Submitted is set if the page answers the form. The answer then has the focus.
	Submitted bool
	Query     policy.Query // the form with its defaults

	Explanation *explain.Explanation // nil unless the form names a caller
	Callers     console.Listing[caller]
	Allowed     int
	Notes       []string
}

// caller is the decision for one identity.
type caller struct {
	Name, Note, Link string
	Decision         policy.Decision
	OnTCP            policy.Outcome // the outcome if the port were plain TCP; see explain.Explanation
}

func loadWorkload(ctx context.Context, exports *exportReader, visit *console.Visit, query url.Values) (any, error) {
	m, err := exports.fetch(ctx, visit, &chanceryv1.WorkloadQuery{Name: new(query.Get("name")), WantAccounts: true})
	if m == nil {
		return &workload{Missing: "policies are not enabled on this server"}, err
	}
	w, err := m.find(query)
	if err != nil {
		return &workload{Missing: err.Error()}, nil
	}
	set := m.sets(w)[0]
	e, err := policy.NewEffective(set)
	if err != nil {
		return nil, fmt.Errorf("policies of %s: %w", w, err)
	}
	v := &workload{target: m.targetOf(w, set), Variant: variantOf(w), Rules: rulesOf(set), Form: formOf(query),
		Submitted: query.Has("from")}
	q, err := v.Form.query(m.own, w, set, visit.Now())
	if err != nil {
		v.Invalid = err.Error()
		return v, nil
	}
	v.Query = q
	question := explain.Question{To: fmt.Sprint(w, ":", q.Destination.Port()), Workload: w, Policies: e, Query: q,
		Token: v.Form.Claims != "", AnyProtocol: v.Form.Enforcer == "" && !v.Form.describesRequest(), Parser: m.parser}
	if v.Form.From != "" {
		v.Explanation = explain.Decision(question)
	} else {
		v.Notes = witness.Unsaid(set, &q)
	}
	v.listCallers(m, question, query)
	return v, nil
}

// listCallers decides the request for every known identity, and for examples of the others. Allowed ones come first.
// It pages in the console, because no replica knows all identities.
func (v *workload) listCallers(m *joinedExport, question explain.Question, query url.Values) {
	e := question.Policies
	q := question.Query
	known := make([]trust.ID, 0, len(m.accounts))
	for _, account := range m.accounts {
		namespace, name, _ := strings.Cut(account, "/")
		if id, err := trust.WorkloadID(m.own, namespace, name); err == nil {
			known = append(known, id)
		}
	}
	var admitted, denied []trust.ID
	for _, id := range witness.Peers(m.own, known, e.Set()) {
		q.Peer = policy.Peer{ID: id, Source: q.Peer.Source}
		outcome := e.Decide(q).Outcome
		if outcome == policy.Allowed {
			v.Allowed++
		}
		if outcome == policy.Denied {
			denied = append(denied, id)
		} else {
			admitted = append(admitted, id)
		}
	}
	l := console.Paginate(append(admitted, denied...), "workload", query)
	v.Callers.Position = l.Position
	for _, id := range l.Rows {
		q.Peer.ID = id
		question.Query = q
		c := caller{Name: assert.PeerName(q.Peer), Decision: e.Decide(q), OnTCP: question.OnTCP()}
		c.Link = console.Link("workload", query, "from", c.Name)
		switch {
		case id.IsZero():
			c.Note = "any caller without mTLS"
		case !slices.Contains(known, id):
			c.Note = "example; no known workload has it"
		}
		v.Callers.Rows = append(v.Callers.Rows, c)
	}
}
