package csr

import (
	"context"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr/admission"
)

// apiCall is a call of one of the APIs that issue SVIDs: the native one, Istio's or Linkerd's.
type apiCall interface {
	// authenticate returns the caller, as far as it is known even after a denial.
	authenticate(ctx context.Context, s *Service) (caller, *Denial)
	// requests decodes what the caller asks for. Its error is a *Denial, or that of the connection.
	requests(c caller) ([]certRequest, error)
}

// result is the outcome of one request. In the end it has a certificate or a denial.
type result struct {
	request *certRequest
	order   order
	cert    *ca.Certificate
	denial  *Denial
	limit   admission.Scope // of the rate limit that refused it, if any
}

// issue is the only path by which a workload gets an X.509-SVID over gRPC. It returns a result for each request, or an
// error that fails the whole call. The batch is never nil.
func (s *Service) issue(ctx context.Context, api apiCall) (_ *batch, results []result, _ error) {
	// One snapshot of the issuers supplies the leaves, chains and roots of the call. Rotations wait for its release.
	issuers, d := s.enter()
	if d != nil {
		return new(batch), nil, d
	}
	defer issuers.Leave()

	// 1. Authenticate the caller, and only then decode its requests.
	c, d := api.authenticate(ctx, s)
	b := &batch{Service: s, issuers: issuers, caller: c}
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
	defer s.admission.Release()

	var drafts ca.Batch
	for n, r := range undenied(results) {
		r.denial = b.proceed(ctx, n)
		if r.denial != nil {
			continue
		}
		// 3. Authorize the identity, and verify the CSR.
		r.order, r.denial = s.authorize(ctx, issuers, c, *r.request)
		if r.denial != nil {
			continue
		}
		// 4. Lint the certificate, as it will be signed.
		if err := drafts.Add(r.order.issuer, r.order.profile, r.order.request); err != nil {
			r.denial = refusal(err)
		}
	}
	linted := undenied(results)

	// 5. Log all intents with one sync. Each token permits one signature.
	tokens, err := drafts.Prepare()
	if err != nil {
		denyAll(linted, refusal(err))
		return b, results, nil
	}

	// 6. Sign, and record who gets each certificate before it is delivered.
	for n, signed := range b.signAll(ctx, linted, tokens) {
		r := linted[n]
		r.cert = signed.cert
		r.denial = signed.denial
		if r.denial == nil {
			s.issued(ctx, c, r.order.grant, *r.request, r.cert)
		}
	}
	return b, results, nil
}

// issueOne is issue for the APIs whose calls have a single request. Any denial is in the result.
func (s *Service) issueOne(ctx context.Context, api apiCall) (*batch, *result, error) {
	b, results, err := s.issue(ctx, api)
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
