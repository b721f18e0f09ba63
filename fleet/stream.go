package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
)

// streamServer is the parent's side of the stream. It sends the signed state whenever that changes. It verifies the
// cluster's reports, and leaves them for the Recorder to store.
type streamServer struct {
	domain        trust.Domain
	authority     *authority.Manager
	statusRecords *statusrecord.Store
	peers         *peerTable
	states        *stateSigner
}

// Follow serves the stream of an authorized caller. It sends the parent's state whenever that changes, until the stream
// fails or the caller is no longer served.
func (s *streamServer) Follow(ctx context.Context, c csr.Caller, stream grpc.ServerStream) error {
	if err := checkProtocol(ctx); err != nil {
		return err
	}
	k := key{c.Cluster, c.Namespace + "/" + c.ServiceAccount}
	p, err := s.peers.join(k)
	if err != nil {
		return err
	}
	defer s.peers.leave(p)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { cancel(s.receive(ctx, p, c.ID.String(), stream)) }()
	ticker := time.Tick(tick)
	var sent *signedState
	var base *responses // the last message, which is the base of the next delta
	for {
		document := s.authority.NextDocument()
		statuses := s.statusRecords.Changed()
		if err := s.checkServes(k, c.CredentialID); err != nil {
			return err
		}
		next, err := s.states.current(time.Now())
		if err != nil {
			return status.Errorf(codes.Unavailable, "the parent cannot sign its state: %v", err)
		}
		if sent == nil || sent.content != next.content {
			message, err := next.responses.after(base)
			if err == nil {
				err = stream.SendMsg(message)
			}
			if err != nil {
				return err
			}
			sent = next
			base = next.responses
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-document:
		case <-statuses:
		case <-ticker:
		}
	}
}

// checkServes returns an error if a downstream server is refused, or should move to another replica.
func (s *streamServer) checkServes(k key, credential string) error {
	a := s.authority
	if err := checkAllowed(a.Document().Of(s.domain), k, credential); err != nil {
		return status.Error(codes.PermissionDenied, err.Detail)
	}
	if confirmed, why := a.Fresh(); a.Err() != nil || (why != nil && time.Since(confirmed) > maxUnconfirmed) {
		return status.Error(codes.Unavailable, "this replica of the parent may have an outdated authority document")
	}
	return nil
}

// receive verifies the requests of a stream, and leaves them in the table of peers.
func (s *streamServer) receive(ctx context.Context, p *peer, identity string, stream grpc.ServerStream) error {
	var lists siblings.Lists
	var generation uint64 // of the bundle that lists were last verified against; 0 to verify them again
	last := received{identity: identity}
	l := new(link)
	defer s.peers.closed(p, l)
	for {
		var q adminv1.FollowRequest
		if err := stream.RecvMsg(&q); errors.Is(err, io.EOF) {
			return status.Error(codes.Canceled, "the downstream server has closed the stream")
		} else if err != nil {
			return err
		}
		var report document.Report
		if len(q.GetReport()) > maxReport || json.Unmarshal(q.GetReport(), &report) != nil {
			return status.Errorf(codes.InvalidArgument, "the report must be a JSON object of at most %d bytes", maxReport)
		}
		limiter := p.reports
		if len(q.GetCrls()) > 0 { // a request has CRLs only if they have changed
			limiter = p.crls
			lists = siblings.Lists{CRLs: q.GetCrls(), Issuers: q.GetIssuers()}
			generation = 0
		}
		if err := limiter.Wait(ctx); err != nil {
			return err
		}
		bundle, err := s.authority.Document().Bundle(s.domain)
		if err != nil {
			return status.Error(codes.Unavailable, err.Error())
		}
		last.jwtKeys = report.JWTKeys
		report.JWTKeys = nil
		last.report = report.Bounded()
		last.inventory = parseInventory(q.GetInventory(), last.inventory)
		if generation != bundle.Generation() || last.refused != "" {
			generation = bundle.Generation()
			before := last.crls
			last.crls, last.refused = verify(lists, bundle, time.Now())
			if last.refused == "" {
				last.discarded = recordDiscarded(last.discarded, before, last.crls)
			}
		}
		s.peers.heard(p, l, last)
	}
}
