package follow

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/ca/document"
)

// service implements the RPCs of chancery.v1.SPIRE that concern the followed bundle.
type service struct {
	adminv1.UnimplementedSPIREServer
	*Controller
}

// Admin returns the admin service.
func (c *Controller) Admin() adminv1.SPIREServer { return service{Controller: c} }

// GetFollowed returns the status of the followed bundle.
func (s service) GetFollowed(ctx context.Context, _ *adminv1.GetFollowedRequest) (*adminv1.FollowedStatus, error) {
	if err := access.RecordedRead(ctx, s.env.ActorOf, s.env.RecordRead, "spire status"); err != nil {
		return nil, err
	}
	return s.respond(false)
}

// FollowBundle stores a bundle from the request or from SPIRE's endpoint. A rejection is audited.
func (s service) FollowBundle(ctx context.Context, q *adminv1.FollowBundleRequest) (*adminv1.FollowedStatus, error) {
	actor, err := s.env.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	changed := false
	u, err := s.updateOf(ctx, actor, q)
	if err == nil {
		changed, err = s.store(ctx, u)
	}
	if r, is := errors.AsType[*access.Rejection](err); is {
		s.audit(actor, r)
		return nil, r.Status()
	} else if err != nil {
		return nil, access.ChangeError(err, "chancery spire status")
	}
	return s.respond(changed)
}

// DropFollowed stops trusting SPIRE's roots and keys.
func (s service) DropFollowed(ctx context.Context, q *adminv1.DropFollowedRequest) (*adminv1.FollowedStatus, error) {
	actor, err := s.env.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	changed, err := s.drop(ctx, actor, q.GetNote())
	if err != nil {
		return nil, access.ChangeError(err, "chancery spire status")
	}
	return s.respond(changed)
}

func (s service) respond(changed bool) (*adminv1.FollowedStatus, error) {
	st, err := s.Status(time.Now())
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	st.Changed = changed
	return st, nil
}

// updateOf reads or fetches the bundle of a request. A new endpoint is always fetched, so that it is known to work.
func (c *Controller) updateOf(ctx context.Context, actor string, q *adminv1.FollowBundleRequest) (u update, err error) {
	u = update{actor: actor, source: actor, force: q.GetForce(), updateOnly: q.GetUpdateOnly()}
	state := c.state()
	e := endpointOf(state)
	known := state.Followed
	if q.GetEndpoint() != nil {
		if e, err = c.endpointFrom(q.GetEndpoint()); err != nil {
			return u, err
		}
		u.endpoint = &e
	}
	if len(q.GetBundle()) > 0 {
		u.bundle, err = parse(c.domain(), q.GetBundle())
		if err != nil || u.endpoint == nil || e.URL == "" {
			return u, err
		}
		// The supplied bundle only verifies the endpoint.
		if known, err = accept(state, u.bundle, true, time.Now()); err != nil {
			return u, err
		}
	} else if e.URL == "" {
		return u, access.Reject(ReasonInvalid, "the bundle is empty, and there is no endpoint to fetch it from")
	} else if u.endpoint == nil { // a fetch from the stored endpoint must not undo a drop
		u.updateOnly = true
	}
	client, err := c.client(e, func() *document.Followed { return known })
	if err != nil {
		return u, err
	}
	u.bundle, err = client.Fetch(ctx)
	if err != nil {
		return u, access.Reject(ReasonFetch, "%v", err)
	}
	u.source = e.URL
	return u, nil
}

// endpointFrom sets the defaults of an endpoint.
func (c *Controller) endpointFrom(m *adminv1.FollowedEndpoint) (e document.FollowedEndpoint, err error) {
	if m.GetUrl() == "" {
		return e, nil
	}
	e = document.FollowedEndpoint{
		URL: m.GetUrl(), Profile: cmp.Or(m.GetProfile(), string(federation.ProfileSPIFFE)), ID: m.GetSpiffeId(),
		Roots: m.GetRoots(),
	}
	switch {
	case len(e.Roots) > maxBytes:
		return e, access.Reject(ReasonEndpoint,
			"the endpoint's roots have %d bytes; the limit is %d", len(e.Roots), maxBytes)
	case e.Profile != string(federation.ProfileSPIFFE): // https_web has no defaults
	case e.Roots != "":
		return e, access.Reject(ReasonEndpoint, "roots apply only to the profile %s", federation.ProfileWeb)
	default:
		e.ID = cmp.Or(e.ID, c.domain().URI()+serverPath)
	}
	return e, nil
}
