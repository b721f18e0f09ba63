package signing_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/csr/signing"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// recipient counts the certificates that it is told of.
type recipient struct{ recorded int }

func (r *recipient) Record(context.Context, *evidence.Ledger, *ca.Certificate) { r.recorded++ }

var errWithdrawn = errors.New("withdrawn")

// withdrawFirst withdraws the first order that was linted.
type withdrawFirst struct{ signing.Unpaced }

func (withdrawFirst) Confirm(_ context.Context, n int, _ *signing.Order) *signing.Withdrawal {
	if n > 0 {
		return nil
	}
	return &signing.Withdrawal{Reason: "TEST_WITHDRAWN", Cause: errWithdrawn}
}

// newOrders returns valid orders with one issuer, and its signer.
func newOrders(t *testing.T, n int, to *recipient) (*catest.Signer, []*signing.Order) {
	made := catest.NewSigner(t, catest.Domain)
	issuer := made.NewIssuer(1)
	id := pkitest.Must(trust.WorkloadID(catest.Domain, "shop", "web"))
	var orders []*signing.Order
	for range n {
		template := &signing.ByProfile{Profile: made.Profile, Request: ca.Request{ID: id, PublicKey: pkitest.NewKey().Public()}}
		orders = append(orders, &signing.Order{API: hub.Native, ID: id, Issuer: issuer, Template: template, Recipient: to})
	}
	return made, orders
}

func newPipeline() signing.Pipeline {
	return signing.Pipeline{Agents: hub.New(hub.Config{}), Sampler: new(ca.Sampler)}
}

func TestOnlySignedOrdersAreRecorded(t *testing.T) {
	to := new(recipient)
	made, orders := newOrders(t, 3, to)
	invalid := orders[0]
	withdrawn := orders[1]
	signed := orders[2]
	invalid.Template.(*signing.ByProfile).Request.PublicKey = nil
	newPipeline().Sign(t.Context(), slices.Values(orders), withdrawFirst{})
	if !errors.Is(invalid.Err, ca.ErrKey) || withdrawn.Err != errWithdrawn || signed.Err != nil {
		t.Errorf("got the errors %v, %v and %v", invalid.Err, withdrawn.Err, signed.Err)
	}
	if invalid.Certificate != nil || withdrawn.Certificate != nil || signed.Certificate == nil || to.recorded != 1 {
		t.Errorf("%d certificates are recorded; want only the last order signed", to.recorded)
	}
	made.Log.Close()
	if log := pkitest.Must(os.ReadFile(made.AuditFile)); !bytes.Contains(log, []byte("TEST_WITHDRAWN")) {
		t.Errorf("the audit log lacks the withdrawal:\n%s", log)
	}
}

func TestInvariant10NoOrderIsSignedWithoutTheLog(t *testing.T) {
	to := new(recipient)
	made, orders := newOrders(t, 2, to)
	made.Log.Close()
	newPipeline().Sign(t.Context(), slices.Values(orders), signing.Unpaced{})
	for _, o := range orders {
		if !errors.Is(o.Err, ca.ErrNotReady) || o.Certificate != nil || to.recorded > 0 {
			t.Errorf("got %v, and %d recorded", o.Err, to.recorded)
		}
	}
}
