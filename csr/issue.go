package csr

import (
	"cmp"
	"context"

	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/csr/signing"
)

// apiCall is a call of one of the APIs that issue SVIDs: the native one, Istio's or Linkerd's.
type apiCall interface {
	// authenticate returns the caller, as far as it is known even after a denial.
	authenticate(ctx context.Context, a *authenticator) (caller, *Denial)
	// requests decodes what the caller asks for. Its error is a *Denial, or that of the connection.
	requests(c caller) ([]certRequest, error)
}

// result is the outcome of one request. In the end it has a certificate or a denial.
type result struct {
	request *certRequest
	denial  *Denial
	limit   admission.Scope // of the rate limit that refused it, if any

	// These are set once the request is authorized.
	order     order
	recipient recipient
	signed    signing.Order // has the certificate
}

// issue is the only path by which a workload gets an X.509-SVID over gRPC. It returns a result for each request, or an
// error that fails the whole call. The batch is never nil.
func (s *Service) issue(ctx context.Context, api apiCall) (_ *batch, results []result, _ error) {
	// One snapshot of the issuers supplies the leaves, chains and roots of the call. Rotations wait for its release.
	issuers, d := s.issuers.enter()
	if d != nil {
		return new(batch), nil, d
	}
	defer issuers.Leave()

	// 1. Authenticate the caller, and only then decode its requests.
	c, d := api.authenticate(ctx, s.authenticator)
	b := &batch{admitter: s.admitter, issuers: issuers, caller: c}
	if d != nil {
		return b, nil, d
	}
	requests, err := api.requests(c)
	if err != nil {
		return b, nil, err
	}
	b.beginReissue(requests)
	defer func() { b.endReissue(results) }()

	// 2. Admit: each request counts against the rate limits, and the call waits for one slot.
	results, admitted := b.admit(ctx, requests)
	if !admitted {
		return b, results, nil
	}
	defer s.admitter.release()

	// 3. Authorize each identity, and verify its CSR. Step 4 draws the orders one by one, and urgent callers may
	// overtake the batch between them.
	authorized := func(yield func(*signing.Order) bool) {
		for n, r := range undenied(results) {
			r.denial = b.proceed(ctx, n)
			if r.denial == nil {
				r.order, r.denial = s.authorizer.authorize(ctx, issuers, c, *r.request)
			}
			if r.denial == nil && !yield(r.toSign(s.recorder, &b.caller)) {
				return
			}
		}
	}

	// 4. Reserve, lint, log and sign the certificates, and record who gets each before it is delivered.
	s.pipeline.Sign(ctx, authorized, b)
	for i := range results {
		r := &results[i]
		r.denial = cmp.Or(r.denial, refusal(r.signed.Err))
	}
	return b, results, nil
}

// toSign returns the order of an authorized request, in the form that package signing takes.
func (r *result) toSign(recorder *recorder, c *caller) *signing.Order {
	r.recipient = recipient{recorder, c, &r.order.grant, r.request}
	r.signed = signing.Order{
		API: r.request.api, ID: r.order.id, Issuer: r.order.by.Issuer(), Template: &r.order.ByProfile,
		Recipient: &r.recipient,
	}
	return &r.signed
}

// issueFunc is Service.issue, as the APIs get it.
type issueFunc func(context.Context, apiCall) (*batch, []result, error)

// one issues for the APIs whose calls have a single request. Any denial is in the result.
func (issue issueFunc) one(ctx context.Context, api apiCall) (*batch, *result, error) {
	b, results, err := issue(ctx, api)
	if d, denied := err.(*Denial); denied {
		return b, &result{denial: d}, nil
	} else if err != nil {
		return b, nil, err
	}
	return b, &results[0], nil
}

// undenied returns the results whose requests go on to the next step.
func undenied(results []result) []*result {
	rest := make([]*result, 0, len(results))
	for i := range results {
		if results[i].denial == nil {
			rest = append(rest, &results[i])
		}
	}
	return rest
}

func denyAll(results []*result, d *Denial) {
	for _, r := range results {
		r.denial = d
	}
}
