package machine

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/proof"
)

// Events of the audit log.
const (
	EventEnrolling audit.Event = "enrolling" // a machine is about to be stored; it may be enrolled from here on
	EventEnrolled  audit.Event = "enrolled"
)

// maxRequest bounds an EnrollRequest, which may hold a certificate chain.
const maxRequest = 256 << 10

// Enroller verifies the credentials of new machines, and stores them. It is safe for concurrent use.
type Enroller struct {
	state       storedState
	reload      *reloader
	contacts    *contacts
	methods     Methods
	writes      *rate.Limiter // of enrollments
	profile     *ca.Profile
	sealer      proof.MACKey
	revocations interface{ Revoked() *revocation.Set }
	log         *audit.Log
	logger      *slog.Logger
}

// Enroll handles the Enroll RPC, for csr.Service.EnrollmentService.
func (e *Enroller) Enroll(ctx context.Context, call *csr.EnrollCall) (proto.Message, *csr.Denial) {
	resp, err := e.enroll(ctx, call)
	if d, ok := errors.AsType[*csr.Denial](err); ok {
		return nil, d
	} else if err != nil {
		return nil, notReady(err)
	}
	return resp, nil
}

// enroll verifies the request's credential, checks that the machine may enroll, and stores it. A TPM's first request
// only gets a challenge.
func (e *Enroller) enroll(ctx context.Context, call *csr.EnrollCall) (*adminv1.EnrollResponse, error) {
	q, err := readRequest(call)
	if err != nil {
		return nil, err
	}
	var c *candidate
	var challenge *adminv1.TPMChallenge
	if q.GetMethod() == "" && !asksForChallenge(q) {
		c, err = e.byJoinToken(ctx, q)
	} else {
		c, challenge, err = e.byMethod(ctx, q)
	}
	if err != nil {
		return nil, err
	}
	if challenge != nil {
		return &adminv1.EnrollResponse{Challenge: challenge}, nil
	}
	c.machine.Key = q.GetKey()
	id, err := e.state.id(c.machine.Path)
	if err == nil {
		err = CheckProfile(id, e.profile)
	}
	if err != nil {
		return nil, deny(codes.PermissionDenied, csr.ReasonIdentity, "%v", err)
	}
	call.Verified(c.name, id, c.credential)
	if e.revocations.Revoked().Identity(id.String()) {
		return nil, deny(codes.PermissionDenied, csr.ReasonRevoked, "%s is revoked until an admin restores it", id)
	}
	err = c.admitNow(e.state.rows)
	if _, denied := errors.AsType[*csr.Denial](err); denied { // an admin may just have lifted the cause
		e.reload.wait(ctx)
		err = c.admitNow(e.state.rows)
	}
	if err == nil {
		err = e.store(ctx, c, audit.Record{SPIFFEID: id.String(), Requester: call.Requester()})
	}
	if err != nil && !errors.Is(err, errRetried) {
		return nil, err
	}
	m := rows.Machines.Get(e.state.rows, c.name)
	if m == nil || !bytes.Equal(m.Key, q.GetKey()) {
		return nil, deny(codes.Aborted, csr.ReasonMachineUnknown, "%s was evicted or replaced as it enrolled", c.name)
	}
	return &adminv1.EnrollResponse{
		Machine: describe(e.state, e.contacts, c.name, m), Cluster: csr.MachineCluster,
		Version: e.state.document().Version,
	}, nil
}

// byMethod verifies the credential of a configured method. It returns either a candidate or a challenge.
func (e *Enroller) byMethod(ctx context.Context, q *adminv1.EnrollRequest) (*candidate, *adminv1.TPMChallenge, error) {
	m, err := e.methods.of(q)
	if err != nil {
		return nil, nil, err
	}
	bundleKey, err := e.state.bundleKey()
	if err != nil {
		return nil, nil, err
	}
	binding := proof.Binding{BundleKey: bundleKey, MachineKey: q.GetKey()}
	got, err := m.verifier.verify(ctx, attempt{request: q, binding: binding, mac: e.sealer, now: time.Now()})
	if err != nil || got.challenge != nil {
		return nil, got.challenge, err
	}
	c, err := m.candidate(got.Result, q.GetKey())
	return c, nil, err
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
func (e *Enroller) store(ctx context.Context, c *candidate, record audit.Record) error {
	if !e.writes.Allow() {
		d := deny(codes.ResourceExhausted, csr.ReasonBusy, "too many machines are enrolling; try again")
		d.RetryAfter = time.Second
		return d
	}
	m := c.machine
	m.UID = rand.Text()[:16]
	record.Event = EventEnrolling
	record.Detail = fmt.Sprintf("machine %s (UID %s) by method %s as %s", c.name, m.UID, m.Method, m.Subject)
	if old := live(e.state.rows, c.name, time.Now()); old != nil {
		record.Detail += ", replacing UID " + old.UID
	}
	if err := e.log.Append(record); err != nil {
		return err
	}
	err := e.state.add(ctx, c.share, func(tx *rows.Tx, now time.Time) error {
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
	e.logger.Info("machine enrolled", "machine", c.name, "spiffe_id", record.SPIFFEID, "method", m.Method,
		"remote", record.Requester.Remote)
	record.Event = EventEnrolled
	return e.log.Append(record)
}
