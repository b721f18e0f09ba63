package machine

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/join"
)

// Events of the audit log.
const (
	EventEnrolling audit.Event = "enrolling" // a machine is about to be stored; it may be enrolled from here on
	EventEnrolled  audit.Event = "enrolled"
)

// maxRequest bounds an EnrollRequest, which may hold a certificate chain.
const maxRequest = 256 << 10

// candidate is a machine whose credential has been verified.
type candidate struct {
	name       string
	machine    document.Machine // without UID and times
	credential string           // identifies it in the audit log
	lifetime   time.Duration    // of the enrollment; 0 for no limit
	share      int              // see Registry.add
	replaces   bool             // whether it may replace an earlier enrollment of the same subject

	// check returns a denial if the stored rows do not allow the credential. Otherwise it reports whether the
	// credential has been used.
	check func(v rows.Reader, now time.Time) (used bool, denial *csr.Denial)
	// spend records the use of the credential.
	spend func(tx *rows.Tx, now time.Time)
}

// errRetried means that an earlier call has enrolled the same key with the same credential.
var errRetried = errors.New("already enrolled")

// admit returns nil if the stored rows let the candidate enroll, and otherwise errRetried or a *csr.Denial.
func (c *candidate) admit(v rows.Reader, now time.Time) error {
	used, denial := c.check(v, now)
	existing := live(v, c.name, now)
	sameSubject := existing != nil && existing.Method == c.machine.Method && existing.Subject == c.machine.Subject
	switch {
	case denial != nil:
		return denial
	case used && sameSubject && bytes.Equal(existing.Key, c.machine.Key):
		return errRetried
	case used:
		return deny(codes.Unauthenticated, csr.ReasonTokenReplayed,
			"the token has already enrolled a machine; each enrollment needs a new one")
	case existing != nil && !(sameSubject && c.replaces):
		return deny(codes.AlreadyExists, csr.ReasonMachineName,
			"another machine has been enrolled as %s since %s; %s", c.name, text.Time(existing.Enrolled),
			replaceAdvice(c.name, existing))
	}
	return nil
}

// admitNow calls admit with a consistent view of the table as it is now.
func (c *candidate) admitNow(t *rows.Table) (err error) {
	t.Read(func(v rows.Reader) { err = c.admit(v, time.Now()) })
	return err
}

// Enroll handles the Enroll RPC, for csr.Service.EnrollmentService.
func (r *Registry) Enroll(ctx context.Context, call *csr.EnrollCall) (proto.Message, *csr.Denial) {
	resp, err := r.enroll(ctx, call)
	if d, ok := errors.AsType[*csr.Denial](err); ok {
		return nil, d
	} else if err != nil {
		return nil, notReady(err)
	}
	return resp, nil
}

// enroll verifies the request's credential, checks that the machine may enroll, and stores it. A TPM's first request
// only gets a challenge.
func (r *Registry) enroll(ctx context.Context, call *csr.EnrollCall) (*adminv1.EnrollResponse, error) {
	q, err := readRequest(call)
	if err != nil {
		return nil, err
	}
	if q.GetTpm() != nil && len(q.GetTpm().GetSecret()) == 0 {
		return r.challenge(q)
	}
	var c *candidate
	if q.GetMethod() == "" {
		c, err = r.byJoinToken(ctx, q)
	} else {
		c, err = r.byMethod(ctx, q)
	}
	if err != nil {
		return nil, err
	}
	c.machine.Key = q.GetKey()
	id, err := r.id(c.machine.Path)
	if err == nil {
		err = CheckProfile(id, r.env.Profile)
	}
	if err != nil {
		return nil, deny(codes.PermissionDenied, csr.ReasonIdentity, "%v", err)
	}
	call.Verified(c.name, id, c.credential)
	if r.env.Revocations.Revoked().Identity(id.String()) {
		return nil, deny(codes.PermissionDenied, csr.ReasonRevoked, "%s is revoked until an admin restores it", id)
	}
	err = c.admitNow(r.env.Rows)
	if _, denied := errors.AsType[*csr.Denial](err); denied { // an admin may just have lifted the cause
		r.reload.wait(ctx)
		err = c.admitNow(r.env.Rows)
	}
	if err == nil {
		err = r.store(ctx, c, audit.Record{SPIFFEID: id.String(), Requester: call.Requester()})
	}
	if err != nil && !errors.Is(err, errRetried) {
		return nil, err
	}
	m := rows.Machines.Get(r.env.Rows, c.name)
	if m == nil || !bytes.Equal(m.Key, q.GetKey()) {
		return nil, deny(codes.Aborted, csr.ReasonMachineUnknown, "%s was evicted or replaced as it enrolled", c.name)
	}
	return &adminv1.EnrollResponse{
		Machine: r.describe(c.name, m), Cluster: csr.MachineCluster, Version: r.document().Version,
	}, nil
}

// readRequest reads an EnrollRequest, and checks that the key to be enrolled has signed it.
func readRequest(call *csr.EnrollCall) (*adminv1.EnrollRequest, error) {
	q := new(adminv1.EnrollRequest)
	var problem string
	switch err := call.Read(q); {
	case err != nil:
		problem = "cannot read the request: " + err.Error()
	case proto.Size(q) > maxRequest:
		problem = fmt.Sprintf("the request is larger than %d bytes", maxRequest)
	case len(q.GetKey()) != ed25519.PublicKeySize ||
		!ed25519.Verify(q.GetKey(), join.RequestText(q.GetMethod(), q.GetCredential()), q.GetSignature()):
		problem = "the request is not signed by its Ed25519 key"
	default:
		return q, nil
	}
	return nil, deny(codes.InvalidArgument, csr.ReasonEnrollRequest, "%s", problem)
}

// store adds a candidate and spends its credential in the same change.
func (r *Registry) store(ctx context.Context, c *candidate, record audit.Record) error {
	if !r.writes.Allow() {
		d := deny(codes.ResourceExhausted, csr.ReasonBusy, "too many machines are enrolling; try again")
		d.RetryAfter = time.Second
		return d
	}
	m := c.machine
	m.UID = rand.Text()[:16]
	record.Event = EventEnrolling
	record.Detail = fmt.Sprintf("machine %s (UID %s) by method %s as %s", c.name, m.UID, m.Method, m.Subject)
	if old := live(r.env.Rows, c.name, time.Now()); old != nil {
		record.Detail += ", replacing UID " + old.UID
	}
	if err := r.env.Log.Append(record); err != nil {
		return err
	}
	err := r.add(ctx, c.share, func(tx *rows.Tx, now time.Time) error {
		if err := c.admit(tx, now); err != nil {
			return err
		}
		stored := m
		stored.Enrolled = now.Truncate(time.Second)
		if c.lifetime > 0 {
			stored.Expires = stored.Enrolled.Add(c.lifetime)
		}
		c.spend(tx, stored.Enrolled)
		rows.Machines.Put(tx, c.name, &stored)
		return nil
	})
	if err != nil {
		return err
	}
	r.env.Logger.Info("machine enrolled", "machine", c.name, "spiffe_id", record.SPIFFEID, "method", m.Method,
		"remote", record.Requester.Remote)
	record.Event = EventEnrolled
	return r.env.Log.Append(record)
}
