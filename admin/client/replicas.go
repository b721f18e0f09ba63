package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
)

// describeTimeout bounds the connection to a replica, and then the call that identifies it.
const describeTimeout = 30 * time.Second

// Replica is a server that has said which replica it is.
type Replica struct {
	*adminv1.ServerDescription
	Conn *Conn
}

// Is reports whether a replica in the authority document is this one. The key of the issuance log identifies a replica.
// The name decides only if there is no such key.
func (r *Replica) Is(l *adminv1.ListedReplica) bool {
	return r.GetLogKey() == l.GetLogKey() && (l.GetLogKey() != "" || r.GetReplica() == l.GetName())
}

// Replicas are the replicas of one CA, as far as an address reaches them.
type Replicas struct {
	Address string
	Reached []*Replica // each once, in the address's order of preference
	Failure error      // why some servers of the address were not reached

	borrowed *Replica // the entry of Reached whose connection the caller closes; may be nil
}

// DialReplicas connects to every server of an address. It fails only if none answers.
func DialReplicas(ctx context.Context, address string) (*Replicas, error) {
	all := DialPeers(ctx, address, nil)
	if len(all.Reached) == 0 {
		return nil, all.Failure
	}
	return all, nil
}

// FindReplicas gets an address from find, such as the one that a command's flags select, and calls DialReplicas.
func FindReplicas(ctx context.Context, find func(context.Context) (string, error)) (*Replicas, error) {
	address, err := find(ctx)
	if err != nil {
		return nil, err
	}
	return DialReplicas(ctx, address)
}

// DialPeers connects to every replica of an address, and puts any errors in the result's Failure. first is a replica to
// which the caller is already connected, or nil. It leads Reached, and Close leaves its connection open.
func DialPeers(ctx context.Context, address string, first *Replica) *Replicas {
	dialing, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	var open *Conn
	if first != nil {
		open = first.Conn
	}
	conns, failure := DialAll(dialing, address, open)
	described, errs := Parallel(ctx, conns, describeTimeout, Identify)
	all := &Replicas{Address: address, Failure: failure, borrowed: first}
	if first != nil {
		all.Reached = []*Replica{first}
	}
	for i, r := range described {
		switch {
		case errs[i] != nil && len(conns) == 1 && first == nil: // the only server needs no name
			all.Failure = errors.Join(all.Failure, Explain(address, errs[i]))
		case errs[i] != nil:
			all.Failure = errors.Join(all.Failure, naming(Target{Name: conns[i].Name}, Explain(address, errs[i])))
		case !slices.ContainsFunc(all.Reached, r.same): // two addresses may reach one replica
			all.Reached = append(all.Reached, r)
			continue
		}
		conns[i].Close()
	}
	return all
}

// Identify asks a server which replica it is, once for each connection. Either side refuses the other if it is too old.
func Identify(ctx context.Context, conn *Conn) (*Replica, error) {
	if d := conn.described.Load(); d != nil {
		return &Replica{d, conn}, nil
	}
	d, err := DescribeServer(ctx, adminv1.NewOperatorClient(conn))
	if err != nil {
		return nil, err
	}
	conn.described.Store(d)
	return &Replica{d, conn}, nil
}

// DescribeServer returns a server's description, unless the server or this command is too old for the other.
func DescribeServer(ctx context.Context, c adminv1.OperatorClient) (*adminv1.ServerDescription, error) {
	d, err := c.DescribeServer(ctx, &adminv1.DescribeServerRequest{Protocol: syncwire.Protocol})
	if err != nil {
		return nil, err
	}
	server := syncwire.Peer{Protocol: d.GetProtocol(), Release: d.GetRelease()}
	if d.GetScoped() { // such a caller is never told the release
		server = syncwire.Numbered(d.GetProtocol())
	}
	if err := server.Check("server"); err != nil {
		return nil, fmt.Errorf("%w, or use the chancery binary of its own release", err)
	}
	return d, nil
}

func (r *Replica) same(other *Replica) bool {
	return r.GetReplica() == other.GetReplica() && r.GetLogKey() == other.GetLogKey()
}

// Close closes the connections.
func (all *Replicas) Close() {
	for _, r := range all.Reached {
		if r != all.borrowed {
			r.Conn.Close()
		}
	}
}

// Unreached returns the replicas in the authority document that were not reached, including those declared dead.
func (all *Replicas) Unreached() (missing []*adminv1.ListedReplica) {
	for _, r := range all.Reached {
		for _, l := range r.GetReplicas() {
			listed := slices.ContainsFunc(missing, func(o *adminv1.ListedReplica) bool {
				return o.GetName() == l.GetName() && o.GetLogKey() == l.GetLogKey()
			})
			if !listed && !slices.ContainsFunc(all.Reached, func(r *Replica) bool { return r.Is(l) }) {
				missing = append(missing, l)
			}
		}
	}
	return missing
}

// Missing returns the names of the live replicas that were not reached.
func (all *Replicas) Missing() (names []string) {
	for _, l := range all.Unreached() {
		if !l.GetDead() {
			names = append(names, l.GetName())
		}
	}
	return names
}

// Answer is what one replica returned.
type Answer[T any] struct {
	*Replica
	Value T
}

// Values returns what the replicas returned.
func Values[T any](answers []Answer[T]) []T {
	return collect.Map(answers, func(a Answer[T]) T { return a.Value })
}

// Silence describes the live replicas that gave no answer.
type Silence struct {
	// Each of these texts starts with "replica NAME".
	Failed  []string // they were asked, or dialed
	Unasked []string // the address does not name them

	Names  []string // of the replicas in both lists, sorted
	Errors []error  // of the dials and the calls that failed
}

// All returns both kinds.
func (s Silence) All() []string { return slices.Concat(s.Failed, s.Unasked) }

// CallAll calls the reached replicas at once, and names the live ones that gave no answer. It fails only if none
// answers.
func CallAll[T any](
	ctx context.Context, all *Replicas, timeout time.Duration, call func(context.Context, *Replica) (T, error),
) (answers []Answer[T], s Silence, _ error) {
	values, errs := Parallel(ctx, all.Reached, timeout, call)
	if all.Failure != nil {
		s.Errors = []error{all.Failure}
	}
	for i, r := range all.Reached {
		if errs[i] == nil {
			answers = append(answers, Answer[T]{r, values[i]})
			continue
		}
		err := Explain(all.Address, errs[i])
		s.Failed = append(s.Failed, didNotAnswer(r.GetReplica(), err))
		s.Names = append(s.Names, r.GetReplica())
		s.Errors = append(s.Errors, fmt.Errorf("%s: %w", r.Conn.Name, err))
	}
	names := all.Missing()
	s.Names = collect.Distinct(append(s.Names, names...))
	switch list := strings.Join(names, ", "); {
	case len(names) == 0:
	case all.Failure != nil:
		s.Failed = append(s.Failed, didNotAnswer(list, all.Failure))
	default:
		s.Unasked = []string{"replica " + list + ", which the server could not ask"}
	}
	if len(answers) == 0 {
		return nil, s, Explain(all.Address, errs[0])
	}
	return answers, s, nil
}

func didNotAnswer(replica string, err error) string {
	return fmt.Sprintf("replica %s, which did not answer: %s", replica, strings.ReplaceAll(err.Error(), "\n", "; "))
}

// Lines merges the lists of lines that the function of takes from each answer. A line that only some replicas report
// gets their names as a prefix, as in "replica a, b: LINE".
func Lines[T any](answers []Answer[T], of func(T) []string) (all []string) {
	reporters := map[string][]string{}
	for _, a := range answers {
		for _, line := range of(a.Value) {
			if reporters[line] == nil {
				all = append(all, line)
			}
			reporters[line] = collect.AppendNew(reporters[line], a.GetReplica())
		}
	}
	for i, line := range all {
		if names := reporters[line]; len(names) < len(answers) {
			all[i] = "replica " + strings.Join(names, ", ") + ": " + line
		}
	}
	return all
}

// Parallel makes a call for each item, all at once and within one timeout.
func Parallel[E, T any](
	ctx context.Context, all []E, timeout time.Duration, call func(context.Context, E) (T, error),
) ([]T, []error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return Each(all, func(e E) (T, error) { return call(ctx, e) })
}

// Each makes a call for each item, all at once, and returns the results in order.
func Each[E, T any](all []E, call func(E) (T, error)) ([]T, []error) {
	values := make([]T, len(all))
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, e := range all {
		wg.Go(func() { values[i], errs[i] = call(e) })
	}
	wg.Wait()
	return values, errs
}
