package machine

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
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
func (s *Service) EvictMachine(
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
		if e := s.methods.blockOf(name, m, q.GetBlockSubject()); e != nil {
			if rows.LimitOf(ctx) != nil && !q.GetBlockSubject() { // machines of other scopes may share the subject
				e.Subject = ""
			}
			rows.Evictions.Put(tx, name, e)
			resp.Blocked = true
			resp.SubjectBlocked = e.Subject != ""
			if method := s.methods[e.Method]; resp.SubjectBlocked && method != nil && method.rules.sharesSubjects {
				resp.ExemptMethod = e.Method
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	resp.Unconfirmed = s.replicas.await(ctx, version)
	resp.Time = timestamppb.Now()
	return resp, nil
}
