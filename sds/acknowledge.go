package sds

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
)

// The Workload API has no ACKs, so delivery normally counts as one. That is wrong for a client that writes files for
// another program: its write or the program's reload may fail. Such a client acknowledges responses explicitly. Each
// response to it carries a random receipt, which the client quotes in a call to the delivery service.

// acknowledgments is the state of a FetchX509SVID stream whose client acknowledges responses.
type acknowledgments struct {
	sub        *subscription
	receipts   *receipts
	sharedCRLs bool // its client is the CSI driver, which fetches one copy of the CRLs for all volumes

	mu       sync.Mutex          // guards all below
	receipt  string              // of the latest response
	latest   *consumers.Observed // what the latest response proves once acknowledged; nil while it is being sent
	crls     *trust.CRLs         // of the latest response, if sharedCRLs is set
	accepted bool                // the latest response was acknowledged
	inUse    consumers.Observed  // of the last acknowledged response
	rejected string              // the client's error, until it acknowledges a response
}

// wantsDetails reports whether a call has opted in to the delivery extension.
func wantsDetails(ctx context.Context) bool {
	return slices.Contains(metadata.ValueFromIncomingContext(ctx, delivery.Header), "true")
}

// attachOrigins adds the origins of the identities to a response with tokens, if the call has opted in.
func attachOrigins(ctx context.Context, r *workload.JWTSVIDResponse, v *View) error {
	if !wantsDetails(ctx) {
		return nil
	}
	return delivery.Attach(r, &delivery.DeliveryDetails{Origins: v.Origins})
}

// acknowledges reports whether a stream's client has opted in to acknowledging responses.
func acknowledges(ctx context.Context, sub *subscription) bool {
	return sub.api == APIX509SVID && wantsDetails(ctx) && sub.peer.For == "" // the Broker API has no receipts
}

// expectAcknowledgments returns the state of a stream whose client acknowledges responses.
func expectAcknowledgments(ctx context.Context, sub *subscription, all *receipts) *acknowledgments {
	recordDirectory(ctx, sub)
	if sub.consumer != nil && slices.Contains(metadata.ValueFromIncomingContext(ctx, delivery.GoodbyeHeader), "true") {
		sub.consumer.PromisesGoodbye()
	}
	return &acknowledgments{
		sub: sub, receipts: all, inUse: consumers.Observed{Contexts: map[string]uint64{sub.api: 0}},
		sharedCRLs: sub.peer.Volume && len(metadata.ValueFromIncomingContext(ctx, delivery.SharedCRLsHeader)) > 0,
	}
}

// recordDirectory tells the consumer table where a client writes its files, if the call names a directory.
func recordDirectory(ctx context.Context, sub *subscription) {
	if d, ok := delivery.DirectoryOf(ctx); ok && sub.consumer != nil {
		sub.consumer.WritesTo(d)
	}
}

// attach adds the delivery details to a response: a new receipt, the CA's trust domains, and the CRLs of its roots. It
// also adds the issuers' CRLs while they are withheld from other clients. With sharedCRLs, the response has only the
// version of the CRLs.
func (a *acknowledgments) attach(response any, v *View) error {
	r, ok := response.(*workload.X509SVIDResponse)
	if !ok {
		return nil
	}
	d := &delivery.DeliveryDetails{Receipt: rand.Text(), Origins: v.Origins}
	if a.sub.peer.Volume {
		d.PodUid = a.sub.peer.PodUID
		d.Signal = v.Signal
	}
	if own := v.Own(); own != nil {
		d.LocalDomains = []string{own.Domain().String()}
		d.RootCrls = own.FileCRLs().RootCRLs()
		if own.CRLs() == nil {
			r.Crl = append(r.Crl, own.FileCRLs().DER()...)
		}
		for _, b := range own.MigrationBundles() {
			d.LocalDomains = append(d.LocalDomains, b.Domain().String())
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if own := v.Own(); own != nil && a.sharedCRLs {
		a.crls = own.FileCRLs()
		d.CrlVersion = crlVersion(a.crls)
		d.RootCrls = nil
		r.Crl = nil
	}
	a.receipts.streams.Delete(a.receipt)
	a.receipts.streams.Store(d.Receipt, a)
	a.receipt = d.Receipt
	a.latest = nil
	a.accepted = false
	return delivery.Attach(r, d)
}

// close invalidates the stream's receipt.
func (a *acknowledgments) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.receipts.streams.Delete(a.receipt)
}

// delivered records what the latest response proves. It is called again when a new bundle generation leaves the
// response unchanged.
func (a *acknowledgments) delivered(o consumers.Observed) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.latest = &o
	a.report()
}

// answer records an ACK, or a NACK if the request has an error. It returns false if a newer response has been sent.
func (a *acknowledgments) answer(ctx context.Context, r *delivery.AcknowledgeRequest) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.GetReceipt() != a.receipt {
		return false
	}
	failure := text.Clip(r.GetError(), maxNACKBytes)
	if failure != "" && failure != a.rejected {
		a.sub.logger().Info("a workload cannot use its SVID or roots; rotations wait for it",
			"uid", a.sub.peer.UID, "pid", a.sub.peer.PID, "reason", failure)
	}
	a.accepted = failure == ""
	a.rejected = failure
	if a.sharedCRLs {
		a.sub.shortCRLs.Store(text.Clip(r.GetShortCrls(), maxNACKBytes))
	}
	recordDirectory(ctx, a.sub)
	if a.sub.consumer != nil { // first, so that no report has the ACK without the probes
		a.sub.consumer.Feeds(r)
		if pid := r.GetProgramPid(); pid != 0 && a.sub.peer.SharesPIDNamespace() {
			a.sub.consumer.Reloads(pid)
		}
		if r.GetDiscarded() {
			a.sub.consumer.KeysInMemory()
		}
	}
	a.report()
	if a.accepted && a.sub.consumer != nil {
		a.sub.consumer.Wrote()
	}
	return true
}

// report updates the consumer table. mu is held.
func (a *acknowledgments) report() {
	if a.accepted && a.latest != nil {
		a.inUse = *a.latest
	}
	o := a.inUse
	if a.accepted {
		o.Taken = []string{a.sub.api}
	} else if a.rejected != "" {
		o.Rejected = map[string]string{a.sub.api: a.rejected}
	}
	if a.sub.consumer != nil {
		a.sub.consumer.See(o)
	}
}
