package machine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/proof"
)

const (
	// confirmTimeout is how long an eviction waits for the other replicas.
	confirmTimeout = 15 * time.Second
	// everyMethod is the Method of an eviction that blocks its subject in all methods, including the machine's own. No
	// method can have this name.
	everyMethod = "*"
)

// EvictMachine removes a machine and its unused join tokens. Depending on its method, it also blocks the machine from
// enrolling again; see the package comment. It then waits for the other replicas to apply the change.
func (s Service) EvictMachine(
	ctx context.Context, q *adminv1.EvictMachineRequest,
) (*adminv1.EvictMachineResponse, error) {
	name := q.GetName()
	note := ""
	if q.GetBlockSubject() {
		note = " --block-subject"
	}
	node := csr.MachineCluster + "/" + name
	var resp *adminv1.EvictMachineResponse
	var version uint64
	err := s.changeMachine(ctx, "evict"+note, name, func(tx *rows.Tx) error {
		m := rows.Machines.Get(tx, name)
		if m == nil {
			return fmt.Errorf("no machine is enrolled as %s; `chancery machine list` prints them, and `chancery "+
				"revoke --node %s` revokes the SVIDs of a former one", name, node)
		}
		rows.Evict(tx, name, m, time.Now())
		for _, t := range rows.JoinTokens.Find(tx, rows.UnusedFor(name)) { // it would let the machine back in
			rows.JoinTokens.Delete(tx, t.Name)
		}
		resp = &adminv1.EvictMachineResponse{Node: node}
		version = tx.Document().Version
		if m.Method == methodJoinToken { // its token is spent, so it needs no block
			return nil
		}
		resp.Subject = m.Subject
		if e := s.blockOf(name, m, q.GetBlockSubject()); e != nil {
			if rows.LimitOf(ctx) != nil && !q.GetBlockSubject() { // machines of other scopes may share the subject
				e.Subject = ""
			}
			rows.Evictions.Put(tx, name, e)
			resp.Blocked = true
			resp.SubjectBlocked = e.Subject != ""
			if method := s.methods[e.Method]; resp.SubjectBlocked && method != nil && method.sharesSubjects {
				resp.ExemptMethod = e.Method
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	resp.Unconfirmed = s.waitForReplicas(ctx, version)
	resp.Time = timestamppb.Now()
	return resp, nil
}

// blockOf returns the record that keeps an evicted machine from enrolling again, or nil if none is needed.
//
// A CI job shares its subject with every other job of its repository, so its subject is not blocked. It is recognized
// as an OIDC machine with a lifetime or a generated name. A generated name never recurs, so it needs no block either.
func (r *Registry) blockOf(name string, m *document.Machine, blockSubject bool) *document.Eviction {
	e := &document.Eviction{Method: m.Method, Subject: m.Subject, Time: time.Now().UTC().Truncate(time.Second)}
	switch method := r.methods[m.Method]; {
	case blockSubject:
		e.Method = everyMethod
	case name == generatedName(m.Method, m.Key):
		return nil
	case method != nil && method.oidc != nil && !m.Expires.IsZero():
		e.Subject = ""
	}
	return e
}

// checkEvictions refuses an evicted machine. It is recognized by its name, and also by its subject wherever it could
// come back under another name.
func (m *method) checkEvictions(v rows.Reader, name string, got proof.Result) *csr.Denial {
	refuse := func(evicted string, e *document.Eviction) *csr.Denial {
		return deny(codes.PermissionDenied, csr.ReasonMachineEvicted,
			"machine %s was evicted at %s; an admin can run `chancery machine allow %[1]s`", evicted, text.Time(e.Time))
	}
	if e := rows.Evictions.Get(v, name); e != nil {
		return refuse(name, e)
	}
	for _, e := range rows.Evictions.Find(v, rows.OfSubject(got.Subject)) {
		// If this method's machines share subjects, its own evictions block only the name.
		if !m.sharesSubjects || e.Value.Method != m.name {
			return refuse(e.Name, e.Value)
		}
	}
	return nil
}

// replaceAdvice tells an admin how to let another machine take the name or the subject of an enrolled one.
func replaceAdvice(name string, m *document.Machine) string {
	advice := "an admin can run `chancery machine evict " + name + "`"
	if m.Method != methodJoinToken {
		advice += ", and then `chancery machine allow " + name + "`"
	}
	return advice
}

// waitForReplicas waits until the other live replicas use a version of the document, and returns those that do not.
func (r *Registry) waitForReplicas(ctx context.Context, version uint64) []string {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	for {
		changed := r.env.StatusRecords.Changed()
		behind := r.replicasWithout(func(n statusrecord.Record) bool { return n.Acknowledged >= version })
		if len(behind) == 0 || !clock.Await(ctx, changed) {
			return behind
		}
	}
}

// replicasWithout returns the other live replicas that have no matching status record.
func (r *Registry) replicasWithout(match func(statusrecord.Record) bool) (names []string) {
	records := r.env.StatusRecords.Others()
	for _, l := range r.document().Live() {
		matches := func(n statusrecord.Record) bool { return n.Replica == l.Replica && match(n) }
		if l.Replica != r.env.Replica.ReplicaName() && !slices.ContainsFunc(records, matches) {
			names = append(names, l.Replica)
		}
	}
	return names
}
