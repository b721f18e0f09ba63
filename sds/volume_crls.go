package sds

import (
	"context"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/trust"
)

// This file serves the CRLs for the CSI driver's volumes. The driver fetches one copy for all of them, and has a memory
// limit, so it may need a shorter version. Each step of trust.CRLs.Shorter omits more entries.

const (
	// shortestStep is the last step of trust.CRLs.Shorter.
	shortestStep = 2
	// alwaysKept is the size up to which a CRL is never left out. It exceeds the size of a CRL of the last step.
	alwaysKept = 64 << 10
)

// crlVersion identifies the CRLs for files. It changes if their shorter versions arrive later, from another server.
func crlVersion(c *trust.CRLs) string {
	_, omitted := c.Shorter(shortestStep)
	return SecretVersion("crls", append(appendCRLs(c.RootCRLs(), c), fmt.Append(nil, omitted))...)
}

// FetchCRLs returns the CRLs that belong to the caller's latest response, shortened to fit its limit.
func (s *deliveryService) FetchCRLs(
	ctx context.Context, r *delivery.FetchCRLsRequest,
) (*delivery.FetchCRLsResponse, error) {
	a := s.receipts.streamOf(ctx, r.GetReceipt())
	if a == nil {
		return nil, errReceipt
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.receipt != r.GetReceipt() || !a.sharedCRLs {
		return nil, errReceipt
	}
	return fitCRLs(a.crls, r.GetMaxBytes()), nil
}

// fitCRLs returns the longest version of the CRLs that has at most maxBytes, or else the shortest. The last steps each
// leave out the largest CRL that no server could shorten. Verifiers then reject the peers of that issuer, but a driver
// over its limit would stop every renewal and every pod's start on its node.
func fitCRLs(c *trust.CRLs, maxBytes int64) *delivery.FetchCRLsResponse {
	out := new(delivery.FetchCRLsResponse)
	_, mostOmitted := c.Shorter(shortestStep)
	var ders [][]byte
	for step := 0; step == 0 || (!out.Shortest && out.Size() > maxBytes); step++ {
		out.LongerBytes = out.Size()
		if step <= shortestStep {
			var omitted int
			ders, omitted = c.Shorter(step)
			out.Omitted = int64(omitted)
			slices.SortStableFunc(ders, func(a, b []byte) int { return len(b) - len(a) })
		} else {
			ders = ders[1:]
			out.Missing++
		}
		out.Crls = slices.Concat(ders, c.RootCRLs())
		// No further step is possible if all entries that can be omitted are, and the largest CRL is small or the only
		// one.
		out.Shortest = out.Omitted == int64(mostOmitted) && (len(ders) <= 1 || len(ders[0]) <= alwaysKept)
	}
	return out
}
