package log

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
)

const (
	// callTimeout bounds a call whose cost does not depend on the size of a log.
	callTimeout = 30 * time.Second
	// scanTimeout bounds a call that reads a whole log.
	scanTimeout = 30 * time.Minute
)

// replica is a running server.
type replica struct {
	*adminv1.ServerDescription
	conn    *client.Conn
	client  adminv1.OperatorClient
	address string
}

// replicas are the servers that an address reaches.
type replicas struct {
	*client.Replicas
	reached []*replica
}

// dialReplicas connects to every server of an address. It fails only if none answers.
func dialReplicas(ctx context.Context, address string) (*replicas, error) {
	dialed, err := client.DialReplicas(ctx, address)
	if err != nil {
		return nil, err
	}
	all := &replicas{Replicas: dialed}
	for _, r := range dialed.Reached {
		all.reached = append(all.reached,
			&replica{r.ServerDescription, r.Conn, adminv1.NewOperatorClient(r.Conn), address})
	}
	return all, nil
}

func (all *replicas) close() {
	if all != nil {
		all.Close()
	}
}

// unreached returns an error for each replica in the authority document that the address does not reach. what names the
// data that was wanted, such as "audit log". If any replica is missing, the connection errors follow.
func (all *replicas) unreached(what string, includeDead bool) (missing []error) {
	for _, l := range all.Unreached() {
		if !l.GetDead() {
			missing = append(missing, fmt.Errorf(
				"replica %s was not asked for its %s, because %s does not reach it", l.GetName(), what, all.Address))
		} else if includeDead {
			missing = append(missing, fmt.Errorf("replica %s was not asked for its %s, because it is declared dead",
				l.GetName(), what))
		}
	}
	if len(missing) > 0 && all.Failure != nil {
		missing = append(missing, all.Failure)
	}
	return missing
}

// each calls ask for every replica that was reached, and returns an error for each live replica that did not answer.
func (all *replicas) each(ctx context.Context, what string, ask func(context.Context, *replica) error) []error {
	missing := all.unreached(what, false)
	for _, r := range all.reached {
		asking, cancel := context.WithTimeout(ctx, 2*callTimeout)
		if err := ask(asking, r); err != nil {
			missing = append(missing, r.explain(err))
		}
		cancel()
	}
	return missing
}

// logs returns the replicas with an issuance log, and an error for each other log. A dead replica's log counts until
// its certificates have expired.
func (all *replicas) logs() (logs []*replica, missing []error, err error) {
	missing = all.unreached("issuance log", true)
	for _, r := range all.reached {
		if r.GetLogKey() == "" {
			missing = append(missing, fmt.Errorf("issuanceLog is not set in the config of replica %s", r.GetReplica()))
		} else {
			logs = append(logs, r)
		}
	}
	if len(logs) == 0 {
		return nil, nil, errors.Join(missing...)
	}
	return logs, missing, nil
}

func (r *replica) explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("replica %s: %w", r.GetReplica(), client.Explain(r.address, err))
}

func (r *replica) publicKey() string { return r.GetLogKey() }

func (r *replica) search(ctx context.Context, q *adminv1.SearchLogRequest, each func(verify.Found) error) error {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	return r.explain(client.SearchLog(ctx, r.conn, q, each))
}

// notLogged is a server's description of verify.ErrNotLogged.
type notLogged string

func (e notLogged) Error() string { return string(e) }

func (notLogged) Unwrap() error { return verify.ErrNotLogged }

func (r *replica) prove(ctx context.Context, serial string) (*verify.Proof, error) {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	resp, err := r.client.ProveSerial(ctx, &adminv1.ProveSerialRequest{Serial: serial})
	if err != nil {
		return nil, r.explain(err)
	} else if resp.GetAbsent() != "" {
		return nil, notLogged(resp.GetAbsent())
	}
	var found []verify.Found
	p, err := verify.DecodeProof(resp.GetProof())
	if err == nil {
		_, found, err = p.Check(r.publicKey(), nil)
	}
	if err == nil && found[0].Entry.Serial != serial {
		err = fmt.Errorf("it is for serial %s", found[0].Entry.Serial)
	}
	if err != nil {
		return nil, fmt.Errorf("replica %s sent an invalid proof: %w", r.GetReplica(), err)
	}
	return p, nil
}
