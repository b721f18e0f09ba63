package client

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file asks all replicas whether their agents have received the CRLs of a revocation.
//
// The replica that stores a revocation knows which others have applied it, but not whether their agents have the CRLs.
// A CRL number has the same entries at every replica. So each of the others is asked to wait until it has published the
// first one's number, and then to count its agents.

// Delivery describes how far the revocations have been delivered, at the replicas that answered. Its JSON is part of
// the output of `chancery revoke`.
type Delivery struct {
	Agents       uint32   `json:"agents"`       // that are connected
	Acknowledged uint32   `json:"acknowledged"` // agents that have confirmed the CRLs
	NotEnforcing []string `json:"notEnforcing"`
	MissingLogs  []string `json:"missingLogs"`           // issuance logs whose certificates the CRLs may lack
	Unconfirmed  []string `json:"unconfirmed,omitempty"` // replicas that may still issue what is revoked
	Delayed      string   `json:"delayed,omitempty"`     // why stored revocations are not in effect yet
	Replicas     []string `json:"replicas,omitempty"`    // whose agents are counted, if there are several
	Undelivered  []string `json:"undelivered,omitempty"` // agents that lack the CRLs, or whose replica did not answer
	Unknown      []string `json:"unknown,omitempty"`     // what could not be asked
	Scoped       bool     `json:"scoped,omitempty"`      // the counts of agents are withheld, and 0
	First        string   `json:"-"`                     // the replica that gave the response
}

// revocationReport is what the responses of Revoke and ListRevocations have in common.
type revocationReport interface {
	GetAgents() uint32
	GetAcknowledged() uint32
	GetNotEnforcing() []string
	GetMissingLogs() []string
	GetUnconfirmed() []string
	GetDelayed() string
	GetPublished() *chanceryv1.PublishedCRLs
}

type revocationAnswer = Answer[revocationReport]

// DeliveryOf returns what a single server reports.
func DeliveryOf(r revocationReport) Delivery {
	return Delivery{
		Agents: r.GetAgents(), Acknowledged: r.GetAcknowledged(), Unconfirmed: r.GetUnconfirmed(),
		NotEnforcing: append([]string{}, r.GetNotEnforcing()...), Delayed: r.GetDelayed(),
		MissingLogs: append([]string{}, r.GetMissingLogs()...),
	}
}

// Incomplete says why the revocations are not known to be in effect.
func (d *Delivery) Incomplete() (all []string) {
	for _, replica := range d.Unconfirmed {
		all = append(all, "replica "+replica+" has not confirmed the newest revocation, and may issue "+
			"what it forbids until it reads the store; stop it if it is cut off")
	}
	if len(d.MissingLogs) > 0 {
		all = append(all, "revoked certificates may be missing from the CRLs: "+strings.Join(d.MissingLogs, "; "))
	}
	if d.Delayed != "" {
		all = append(all, "the stored revocations are not all in effect yet: "+d.Delayed)
	}
	if len(d.Undelivered) > 0 {
		all = append(all, "not every agent has confirmed the latest CRLs: "+strings.Join(d.Undelivered, "; "))
	}
	return all
}

// awaitDelivery runs call at the first reachable replica, and then asks the other replicas whether they have delivered
// that replica's CRLs. The boolean result of call is true if anything is revoked.
func awaitDelivery[R revocationReport](
	ctx context.Context, address string, wait *durationpb.Duration,
	call func(context.Context, chanceryv1.AdminClient) (R, bool, error),
) (resp R, d Delivery, _ error) {
	limited, cancel := context.WithTimeout(ctx, RevokeTimeout)
	defer cancel()
	conn, err := Dial(limited, address)
	if err != nil {
		return resp, d, err
	}
	defer conn.Close()
	return awaitDeliveryAt(ctx, conn, address, wait, call)
}

// awaitDeliveryAt is awaitDelivery with a connection to one replica of the address.
func awaitDeliveryAt[R revocationReport](
	ctx context.Context, conn *Conn, address string, wait *durationpb.Duration,
	call func(context.Context, chanceryv1.AdminClient) (R, bool, error),
) (resp R, d Delivery, _ error) {
	limited, cancel := context.WithTimeout(ctx, RevokeTimeout)
	defer cancel()
	first, err := Identify(limited, conn)
	if err != nil {
		return resp, d, Explain(address, err)
	}
	resp, revoked, err := call(limited, chanceryv1.NewAdminClient(conn))
	if err != nil {
		return resp, d, Explain(address, err)
	}
	d = DeliveryOf(resp)
	d.Scoped = first.GetScoped()
	d.First = first.GetReplica()
	if hasPeers(first) {
		err = d.addPeers(ctx, address, revocationAnswer{Replica: first, Value: resp}, wait)
	} else if lag := lagging(resp); lag != "" {
		d.Undelivered = []string{lag}
	}
	if err != nil {
		d.Undelivered = append(d.Undelivered,
			fmt.Sprintf("other replicas could not be asked: %v", Explain(address, err)))
	}
	// Missing confirmations are no failure if the user chose not to wait, or if there is nothing to deliver.
	if waived := wait.AsDuration() == 0; waived || !revoked {
		d.Unknown = append(d.Undelivered, d.Unknown...)
		d.Undelivered = nil
	}
	return resp, d, nil
}

// hasPeers reports whether the CA has another replica that is not declared dead.
func hasPeers(r *Replica) bool {
	return slices.ContainsFunc(r.GetReplicas(), func(l *adminv1.ListedReplica) bool {
		return !l.GetDead() && !r.Is(l)
	})
}

// lagging describes the agents of a replica that lack its CRLs, or returns "".
func lagging(r revocationReport) string {
	if r.GetAcknowledged() >= r.GetAgents() {
		return ""
	}
	return fmt.Sprintf("no acknowledgment from %d of %s", r.GetAgents()-r.GetAcknowledged(),
		text.Count(r.GetAgents(), "connected agent"))
}

// addPeers waits for the other replicas to publish the first replica's CRL number, and adds their agents and problems.
func (d *Delivery) addPeers(ctx context.Context, address string, first revocationAnswer,
	wait *durationpb.Duration) error {
	all := DialPeers(ctx, address, first.Replica)
	defer all.Close()
	want := first.Value.GetPublished()
	q := &chanceryv1.ListRevocationsRequest{Wait: wait, CrlNumber: want.GetNumber()}
	answers, silent, err := CallAll(ctx, all, listTimeout,
		func(ctx context.Context, r *Replica) (revocationReport, error) {
			if r.GetReplica() == first.GetReplica() {
				return first.Value, nil
			}
			return chanceryv1.NewAdminClient(r.Conn).ListRevocations(ctx, q)
		})
	if err != nil {
		return err
	}
	d.count(answers)
	for _, a := range answers {
		if a.GetReplica() != first.GetReplica() {
			d.compare(a, want)
		}
		if lag := lagging(a.Value); lag != "" {
			d.Undelivered = append(d.Undelivered, lag+" of replica "+a.GetReplica())
		}
	}
	d.Undelivered = append(d.Undelivered, agentsOf(silent.Failed)...)
	d.Unknown = append(d.Unknown, agentsOf(silent.Unasked)...)
	return nil
}

// compare records how a replica's CRLs fall short of want, the CRLs of the first replica. Acknowledgments of an older
// CRL number are subtracted again, so count must have run before.
func (d *Delivery) compare(a revocationAnswer, want *chanceryv1.PublishedCRLs) {
	name := a.GetReplica()
	has := a.Value.GetPublished()
	if has.GetNumber() < want.GetNumber() {
		d.Acknowledged -= a.Value.GetAcknowledged()
		d.Undelivered = append(d.Undelivered,
			fmt.Sprintf("replica %s has not published CRL number %d yet", name, want.GetNumber()))
	}
	if why := a.Value.GetDelayed(); why != "" && d.Delayed == "" {
		d.Delayed = "replica " + name + ": " + why
	}
	for _, gap := range has.GetGaps() {
		if !slices.Contains(d.MissingLogs, gap) {
			d.MissingLogs = append(d.MissingLogs, "replica "+name+": "+gap)
		}
	}
}

// count sets the counts of agents and NotEnforcing from the answers of all replicas.
func (d *Delivery) count(answers []revocationAnswer) {
	d.Agents = 0
	d.Acknowledged = 0
	for _, a := range answers {
		d.Agents += a.Value.GetAgents()
		d.Acknowledged += a.Value.GetAcknowledged()
		d.Replicas = append(d.Replicas, a.GetReplica())
	}
	slices.Sort(d.Replicas)
	d.NotEnforcing = append([]string{}, Lines(answers, revocationReport.GetNotEnforcing)...)
}

func agentsOf(replicas []string) []string {
	return collect.Map(replicas, func(r string) string { return "the agents of " + r })
}
